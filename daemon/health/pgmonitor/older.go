package pgmonitor

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"time"

	"mtm/coordinator/journal"
	"mtm/daemon/store"
	"mtm/dmq"
	"mtm/internal/mtm"
	"mtm/internal/process/logkey"
	"mtm/sql/schema"
)

// This file is the reverse of content.go: PostgreSQL keeps how far the journal has been. Beside an older copy of it a node would do again what it has
// finished since, use numbers twice, and break its word to the others.

// errOutdated is for a PostgreSQL and a data_dir that belong together, and are both of an earlier day: only the other nodes can tell.
var errOutdated = &goneBackError{errors.New("this node's PostgreSQL and data_dir are an older copy: the other nodes have received transactions from it that it has no record of: " + store.AddAnew)}

const outdatedKey = "outdated"

// MarkOutdated ends this node for good: at its next start it must not join the others again, only to leave them.
func (mon *Monitor) MarkOutdated() error {
	return errors.Join(errOutdated, mon.cfg.Journal.Put(outdatedKey, []byte("yes")))
}

// meetVerdict returns what MarkOutdated said in an earlier life.
func (mon *Monitor) meetVerdict() error {
	if verdict, err := mon.cfg.Journal.Get(outdatedKey); err != nil || verdict == nil {
		return err
	}
	return errOutdated
}

// Marks keeps how far the other nodes' journals were: one that is put back to an older copy is refused also if this node was restarted meanwhile.
type Marks struct {
	journal *journal.Journal
	stats   func() []dmq.PeerStats
	changed chan struct{} // capacity 1
	saved   map[mtm.NodeID]dmq.Mark
	log     *slog.Logger
}

const (
	marksKey   = "marks"
	marksEvery = time.Minute
)

// NewMarks prepares to save what stats tells of the other nodes.
func NewMarks(j *journal.Journal, stats func() []dmq.PeerStats, log *slog.Logger) *Marks {
	return &Marks{journal: j, stats: stats, changed: make(chan struct{}, 1), log: log}
}

// LoadMarks reads what was saved.
func LoadMarks(j *journal.Journal) (last map[mtm.NodeID]dmq.Mark, err error) {
	text, err := j.Get(marksKey)
	if err == nil && text != nil {
		err = json.Unmarshal(text, &last)
	}
	if err != nil {
		err = fmt.Errorf("read the saved positions of the other nodes: %w", err)
	}
	return last, err
}

// Wake is called when a peer has come or gone; it never blocks.
func (m *Marks) Wake() {
	select {
	case m.changed <- struct{}{}:
	default:
	}
}

// Run saves them until ctx ends, and then once more.
func (m *Marks) Run(ctx context.Context) error {
	for ended := false; !ended; {
		select {
		case <-ctx.Done():
			ended = true
		case <-m.changed:
		case <-time.After(marksEvery):
		}
		if err := m.save(); err != nil {
			m.log.Warn("could not persist the positions of the other nodes", logkey.Error, err)
		}
	}
	return ctx.Err()
}

func (m *Marks) save() error {
	now := map[mtm.NodeID]dmq.Mark{}
	for _, p := range m.stats() {
		now[p.Node] = p.Journal
	}
	if maps.Equal(now, m.saved) {
		return nil
	}
	text, err := json.Marshal(now)
	if err == nil {
		err = m.journal.Put(marksKey, text)
	}
	if err == nil {
		m.saved = now
	}
	return err
}

// journalMark is how far the journal is.
func (mon *Monitor) journalMark() (schema.JournalMark, error) {
	life, err := mon.cfg.Store.Incarnation()
	return schema.JournalMark{ID: mon.cfg.Journal.ID(), Life: life, Record: mon.cfg.Journal.Durable()}, err
}

// meetJournal compares the journal with what PostgreSQL knows of it: its note, and the highest other stamp.
func (mon *Monitor) meetJournal(was schema.JournalMark, stamp uint64) error {
	was.Record = max(was.Record, stamp)
	now, err := mon.journalMark()
	if err != nil {
		return err
	}
	if err := reaches(now, was, mon.cfg.DataDir); err != nil {
		return &goneBackError{err}
	}
	return nil
}

// reaches returns why the journal in dir, which is at now, cannot be the one that was: nil, or an error for the operator.
func reaches(now, was schema.JournalMark, dir string) error {
	const mend = "put the newest data_dir of this node back, or " + store.AddAnew
	switch {
	case was.ID == "":
		return nil
	case now.ID != was.ID:
		return fmt.Errorf("PostgreSQL belongs to journal %s, and data_dir %s holds another one, %s: %s", was.ID, dir, now.ID, mend)
	case now.Life < was.Life || now.Record < was.Record:
		return fmt.Errorf("data_dir %s is an older copy: its journal ends at record %d of start %d, and was at record %d of start %d already; this node would "+
			"repeat work that it has done since: %s", dir, now.Record, now.Life, was.Record, was.Life, mend)
	}
	return nil
}
