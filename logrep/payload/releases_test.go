package payload_test

import (
	"crypto/md5"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/coordinator/journal"
	"mtm/internal/mtm"
	"mtm/internal/testutil/releases"
	"mtm/logrep/payload"
	"mtm/logrep/pgoutput"
)

// TestPayloadsOfReleasesOpenWhole reads every frame in each release's journal. The committed rows must be those that its PostgreSQL had.
func TestPayloadsOfReleasesOpenWhole(t *testing.T) {
	releases.Each(t, func(t *testing.T, r releases.Release) {
		j, err := journal.Open(r.Unpack(t, releases.DataDir), journal.Options{Logger: slog.New(slog.DiscardHandler)})
		require.NoError(t, err)
		defer func() { require.NoError(t, j.Close()) }()

		all, items, prepared := map[mtm.GID]changes{}, map[string]bool{}, map[string]bool{}
		commit := func(gid mtm.GID) {
			for _, item := range all[gid].items {
				items[item] = true
			}
		}
		largeFrames := 0
		read := func(gid mtm.GID, p mtm.Payload) {
			c := readChanges(t, p, journalSpills{j.Spills()})
			all[gid] = c
			if c.preparedAs != "" {
				prepared[c.preparedAs] = true
			}
			largeFrames += c.largeFrames
		}
		require.NoError(t, j.Replay(j.First(), func(_ uint64, record mtm.Record) error {
			switch record := record.(type) {
			case mtm.RecPrepare:
				read(record.GID, record.Payload)
			case mtm.RecRecover:
				read(record.GID, record.Payload)
				commit(record.GID)
			case mtm.RecDecide:
				if record.Commit {
					commit(record.GID)
				}
			}
			return nil
		}))
		require.ElementsMatch(t, strings.Split(strings.TrimSpace(r.Read(t, releases.Items)), "\n"), slices.Collect(maps.Keys(items)))
		require.Equal(t, map[string]bool{"left prepared": true}, prepared)
		require.Equal(t, r.AtLeast("0.3.0"), largeFrames > 0)
	})
}

// journalSpills makes a journal's spill files a payload.Spills.
type journalSpills struct{ *journal.Spills }

func (s journalSpills) Create() (payload.SpillWriter, error) { return s.Spills.Create() }

// changes is what a payload of a fixture holds.
type changes struct {
	items       []string // as in releases.Items
	preparedAs  string   // by PREPARE TRANSACTION
	largeFrames int
}

func readChanges(t *testing.T, p mtm.Payload, spills payload.Spills) (c changes) {
	r, err := payload.Open(p, spills)
	require.NoError(t, err)
	defer r.Close()
	var parser pgoutput.Parser
	tables := map[uint32]string{}
	for {
		f, err := r.Next()
		if errors.Is(err, io.EOF) {
			return c
		}
		require.NoError(t, err)
		if f.IsLarge() {
			requireLargeFrame(t, f)
			c.largeFrames++
			continue
		}
		m, err := parser.Parse(f.Kind, f.Body)
		require.NoError(t, err)
		switch m := m.(type) {
		case pgoutput.Relation:
			tables[m.ID] = m.Name
		case *pgoutput.Insert:
			if tables[m.Relation] == "items" {
				c.items = append(c.items, fmt.Sprintf("%s %x", m.New[0].Data, md5.Sum(m.New[1].Data)))
			}
		case *pgoutput.Logical:
			if m.Prefix == payload.PrefixUserPrepare {
				var user payload.UserPrepareMessage
				require.NoError(t, payload.ParseUser(m.Content, &user, &user.V))
				c.preparedAs = user.Name
			}
		}
	}
}

func requireLargeFrame(t *testing.T, f payload.Frame) {
	if f.Kind == payload.KindObjects {
		objects, err := payload.ParseLargeObjects(f.Body)
		require.NoError(t, err)
		require.Len(t, objects.Objects, 1)
		return
	}
	pages, err := payload.ParsePages(f.Body)
	require.NoError(t, err)
	require.Len(t, pages, 1)
	require.Equal(t, "a large object", string(f.Body[pages[0].From:pages[0].To]))
}
