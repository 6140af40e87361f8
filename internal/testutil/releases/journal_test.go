package releases_test

import (
	"encoding/binary"
	"encoding/json"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"

	"mtm/coordinator/journal"
	"mtm/daemon/store"
	"mtm/internal/mtm"
	"mtm/internal/testutil/releases"
	"mtm/proto"
)

func openJournal(t *testing.T, dir string) *journal.Journal {
	j, err := journal.Open(dir, journal.Options{Logger: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, j.Close()) })
	return j
}

// storedRecords reads the log without the journal's code. A segment has a header of 64 bytes. A frame has one of 24, which begins with
// the record's length, and is padded to a multiple of 8.
func storedRecords(t *testing.T, dir string) (records [][]byte) {
	segments, err := filepath.Glob(filepath.Join(dir, "log", "*.seg"))
	require.NoError(t, err)
	require.Len(t, segments, 2, "a full one, which has a summary, and the last")
	for _, path := range segments {
		data, err := os.ReadFile(path)
		require.NoError(t, err)
		for data = data[64:]; len(data) > 24 && binary.LittleEndian.Uint32(data) > 0; {
			end := 24 + int(binary.LittleEndian.Uint32(data))
			records, data = append(records, data[24:end]), data[(end+7)&^7:]
		}
	}
	return records
}

// TestJournalsOpenWhole encodes each record again, which gives the stored bytes only if no field was lost.
func TestJournalsOpenWhole(t *testing.T) {
	releases.Each(t, func(t *testing.T, r releases.Release) {
		dir := r.Unpack(t, releases.DataDir)
		stored, keys, own := storedRecords(t, dir), storedKeys(t, dir, "keys"), storedKeys(t, dir, "journal")
		j := openJournal(t, dir)
		require.Equal(t, own["id"], j.ID())
		requireState(t, j, keys, statusOf(t, r))

		require.Equal(t, []uint64{1, uint64(len(stored))}, []uint64{j.First(), j.Last()})
		var read contents
		var newest byte
		require.NoError(t, j.Replay(1, func(index uint64, record mtm.Record) error {
			encoded, err := proto.AppendRecord(nil, record)
			require.NoError(t, err)
			require.True(t, string(stored[index-1][1:]) == string(encoded[1:]), "record %d, a %T, has changed", index, record)
			newest = max(newest, stored[index-1][0])
			read.add(record)
			return nil
		}))
		require.Equal(t, len(stored), read.records)
		require.Equal(t, r.Record, newest, "the table of releases has another version")
		require.Equal(t, r.AtLeast("0.2.0"), read.groups > 0, "groups")
		require.Positive(t, read.recovered)
		require.Equal(t, statusOf(t, r).Generation, read.generation.Num)
		requireSpills(t, j, read.spills)

		require.Greater(t, len(read.commits), 90)
		for _, gid := range read.commits {
			outcome, err := j.Fate(gid)
			require.NoError(t, err)
			require.Equal(t, journal.Committed, outcome, "%s", gid)
		}
	})
}

// contents is what the records of a journal are about.
type contents struct {
	records, groups, recovered int
	commits                    []mtm.GID
	spills                     []mtm.Payload
	generation                 mtm.Generation // the last
}

func (c *contents) add(record mtm.Record) {
	c.records++
	switch r := record.(type) {
	case mtm.RecPrepare:
		if r.Payload.Spill != "" {
			c.spills = append(c.spills, r.Payload)
		}
		if r.Payload.Parts.Len() > 1 {
			c.groups++
		}
	case mtm.RecDecide:
		if r.Commit {
			c.commits = append(append(c.commits, r.GID), r.Parts.Of(r.GID)...)
		}
	case mtm.RecRecover:
		c.recovered++
		c.commits = append(c.commits, r.GID)
	case mtm.RecGeneration:
		c.generation = r.Gen
	}
}

func requireSpills(t *testing.T, j *journal.Journal, spills []mtm.Payload) {
	require.NotEmpty(t, spills)
	for _, p := range spills {
		file, err := j.Spills().Open(p.Spill)
		require.NoError(t, err)
		size, err := file.Seek(0, io.SeekEnd)
		require.NoError(t, err)
		require.NoError(t, file.Close())
		require.Equal(t, p.Size, size)
	}
}

// nodeStatus is part of what the release's mtmd has said of itself.
type nodeStatus struct {
	Cluster    string     `json:"cluster"`
	Node       mtm.NodeID `json:"node_id"`
	Generation uint64     `json:"gen_num"`
}

func statusOf(t *testing.T, r releases.Release) (s nodeStatus) {
	require.NoError(t, json.Unmarshal([]byte(r.Read(t, releases.NodeStatus)), &s))
	return s
}

// storedKeys reads a bucket of state.db without mtm's code.
func storedKeys(t *testing.T, dir, bucket string) map[string]string {
	db, err := bbolt.Open(filepath.Join(dir, "state.db"), 0o600, &bbolt.Options{ReadOnly: true})
	require.NoError(t, err)
	keys := map[string]string{}
	require.NoError(t, db.View(func(tx *bbolt.Tx) error {
		return tx.Bucket([]byte(bucket)).ForEach(func(key, value []byte) error {
			keys[string(key)] = string(value)
			return nil
		})
	}))
	require.NoError(t, db.Close())
	return keys
}

// requireState compares the journal's keys, and what the node remembers of its cluster, with the stored keys.
func requireState(t *testing.T, j *journal.Journal, keys map[string]string, status nodeStatus) {
	for key, want := range keys {
		value, err := j.Get(key)
		require.NoError(t, err)
		require.Equal(t, want, string(value), key)
	}
	s := store.New(store.Config{NodeID: status.Node, Cluster: status.Cluster, Journal: j})
	cluster, err := s.LoadCluster()
	require.NoError(t, err)
	require.Len(t, cluster.Nodes, 2)
	requireJSON(t, keys["cluster"], cluster)
	incarnation, err := s.Incarnation()
	require.NoError(t, err)
	require.EqualValues(t, 2, incarnation)
}

// requireJSON fails unless read, which was decoded from stored, has all of that and no more.
func requireJSON[T any](t *testing.T, stored string, read T) {
	t.Helper()
	text, err := json.Marshal(read)
	require.NoError(t, err)
	require.JSONEq(t, stored, string(text))
}
