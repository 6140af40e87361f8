package pgmonitor

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/sql/schema"
)

// This file writes notes. A note is a stamp (content.go) in the table mtm.journal, with the journal's ID and the number of the start.

const (
	noteEvery = time.Minute // if the journal has grown

	// waiverAhead is how many future records a waiver covers, so that sessions that can never stamp do not write one for each commit.
	waiverAhead = 1000
)

// mark is what the journal's state keeps of PostgreSQL. The zero value: nothing is known yet.
type mark struct {
	Format int `json:"format,omitempty"`

	Life   uint64 `json:"life,omitempty"` // of the last note
	Record uint64 `json:"record,omitempty"`
	Waived uint64 `json:"waived,omitempty"` // transactions that PostgreSQL had by this record may have ended without a stamp

	// Format 0 is that of releases without stamps, up to 0.5.0: where PostgreSQL was last seen, and whether the node was stopped there.
	Timeline uint64 `json:"timeline,omitempty"`
	LSN      uint64 `json:"lsn,omitempty"`
	Clean    bool   `json:"clean,omitempty"`
}

const markFormat = 1

// stamped reports whether the journal's records are covered by stamps. That begins with the first note.
func (m mark) stamped() bool { return m.Format >= markFormat }

// lacking names what a server with the note noted is without, or nothing. The journal is replayed from record from.
func (m mark) lacking(noted schema.JournalMark, now server, from uint64) string {
	switch {
	case !m.stamped() && (now.lsn < m.LSN || m.Timeline != 0 && now.timeline != m.Timeline && !m.Clean):
		return fmt.Sprintf("WAL that it had on timeline %d", m.Timeline)
	case m.stamped() && (noted.ID == "" || noted.Life < m.Life || noted.Record < m.Record):
		return fmt.Sprintf("what this node had done by record %d of its journal, in start %d", m.Record, m.Life)
	case m.stamped() && noted.Record+1 < from:
		return fmt.Sprintf("what this node had done by record %d of its journal", from)
	}
	return ""
}

// notes keeps the mark, and knows when a note is due.
type notes struct {
	put     func(text []byte) error
	writing sync.Mutex // held while a note is written, so that they land in order

	mu      sync.Mutex
	mark    mark
	at      time.Time     // of the last attempt; zero: this process has made none
	wanted  uint64        // somebody waits for a note of this record
	written chan struct{} // closed at the next note; nil: nobody waits
}

func (n *notes) load(text []byte) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if text == nil {
		return nil
	}
	return json.Unmarshal(text, &n.mark)
}

func (n *notes) get() mark {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.mark
}

// save makes m the mark. The caller holds n.mu.
func (n *notes) save(m mark) error {
	text, err := json.Marshal(m)
	if err == nil {
		err = n.put(text)
	}
	if err == nil {
		n.mark = m
	}
	return err
}

// due reports whether to write a note of a journal that is durable up to record, and counts that as an attempt.
func (n *notes) due(record uint64) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	m := n.mark
	urgent := n.wanted > m.Record || m.Waived > m.Record
	if !n.at.IsZero() && m.stamped() && (record == m.Record || !urgent && time.Since(n.at) < noteEvery) {
		return false
	}
	n.at = time.Now()
	return true
}

// noted takes a note that PostgreSQL has on its disk.
func (n *notes) noted(j schema.JournalMark) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if err := n.save(mark{Format: markFormat, Life: j.Life, Record: j.Record, Waived: n.mark.Waived}); err != nil {
		return err
	}
	if n.written != nil {
		close(n.written)
		n.written = nil
	}
	return nil
}

// noteJournal writes a note. conn must have been admitted.
func (mon *Monitor) noteJournal(ctx context.Context, conn *pgx.Conn) error {
	mon.notes.writing.Lock()
	defer mon.notes.writing.Unlock()
	now, err := mon.journalMark()
	if err != nil {
		return err
	}
	if err := schema.NoteJournal(ctx, conn, now); err != nil {
		return err
	}
	if kept, err := schema.ReadJournal(ctx, conn); err != nil || kept != now { // a schema that awaits its upgrade may lack the table
		return err
	}
	return mon.notes.noted(now)
}

// AwaitNote returns when PostgreSQL has a note of record, which must be durable, or with the error of ctx.
func (mon *Monitor) AwaitNote(ctx context.Context, record uint64) error {
	for n := &mon.notes; ; {
		n.mu.Lock()
		n.wanted = max(n.wanted, record)
		if n.written == nil {
			n.written = make(chan struct{})
		}
		written, done := n.written, n.mark.Record >= record
		n.mu.Unlock()
		if done {
			return nil
		}
		select {
		case <-written:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Stamp implements logrep.Stamps.
func (mon *Monitor) Stamp() uint64 { return mon.cfg.Journal.Durable() }

// Waive implements logrep.Stamps. Until the journal has passed the waiver, a note is written every second.
func (mon *Monitor) Waive() error {
	n, record := &mon.notes, mon.Stamp()
	n.mu.Lock()
	defer n.mu.Unlock()
	m := n.mark
	if m.Waived >= record {
		return nil
	}
	m.Waived = record + waiverAhead
	return n.save(m)
}
