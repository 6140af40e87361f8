// Package xidskip moves the next transaction ID of a stopped PostgreSQL forward, epoch included. A running server can only use its IDs up,
// which takes about a day for each epoch.
//
// To the server, skipped IDs are those of transactions that wrote nothing. Rows keep 32 bits of an ID, so it skips less than 2^31 at a time,
// and freezes all rows in between. The server is sound after each step, and an interrupted run can be repeated.
package xidskip

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

const (
	// Far is the distance from which IDs are better skipped than used up: that would take longer than a failover waits.
	Far = 1_000_000

	// NextSQL gives the next ID of a running server, as an int8.
	NextSQL = "SELECT pg_catalog.pg_snapshot_xmax(pg_catalog.pg_current_snapshot())::pg_catalog.text::pg_catalog.int8"

	maxAge = 1_500_000_000 // of an unfrozen row: below vacuum_failsafe_age, and far from wraparound
	maxID  = 1 << 62       // SQL reads IDs as int8
)

// IsFar reports whether next is known, and more than Far behind target.
func IsFar(next, target uint64) bool { return next != 0 && next+Far < target }

// Hint tells an operator how a node reaches target.
func Hint(target uint64) string {
	return fmt.Sprintf("Stop its mtmd and PostgreSQL, run mtmctl skip-xids %d --pg-data DIR there, and start them.", target)
}

// Server is a stopped PostgreSQL. Root runs its programs as the owner of Data.
type Server struct {
	Data   string // the data directory
	Bin    string // the directory of its programs; "": they are in PATH
	Config string // postgresql.conf; "": that in Data
}

// Check gives the server's next ID, and refuses what To would.
func (s Server) Check(ctx context.Context, target uint64) (next uint64, err error) {
	c, err := s.control(ctx)
	if err == nil && c.next < target {
		err = s.obstacle(c, target)
	}
	if err != nil {
		return 0, fmt.Errorf("%s: %w (nothing was changed)", s.Data, err)
	}
	return c.next, nil
}

func (s Server) obstacle(c control, target uint64) error {
	_, unlocked := os.Stat(filepath.Join(s.Data, "postmaster.pid"))
	prepared, errPrepared := os.ReadDir(filepath.Join(s.Data, "pg_twophase"))
	slots, errSlots := os.ReadDir(filepath.Join(s.Data, "pg_replslot"))
	switch {
	case target > maxID:
		return fmt.Errorf("transaction ID %d is above %d", target, uint64(maxID))
	case c.state != "shut down" || unlocked == nil:
		return fmt.Errorf("PostgreSQL is %q: it must be a primary that was shut down cleanly", c.state)
	case len(prepared) > 0:
		return errors.New("it has prepared transactions: start the node, let them end, and stop mtmd before PostgreSQL")
	}
	for _, slot := range slots {
		if !ownSlot.MatchString(slot.Name()) {
			return fmt.Errorf("replication slot %s would lose its WAL: drop it first", slot.Name())
		}
	}
	return errors.Join(errPrepared, errSlots)
}

// To makes the next ID at least target, and higher by less than two pages of the commit log. It never lowers it.
//
// The WAL begins anew, so standbys and base backups must be made again. It drops mtm's slots, which mtmd creates again.
func (s Server) To(ctx context.Context, target uint64) error {
	if next, err := s.Check(ctx, target); err != nil || next >= target {
		return err
	}
	if _, err := s.single(ctx, "template1", "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots"); err != nil {
		return err
	}
	for frozen := false; ; {
		c, err := s.control(ctx)
		if err != nil {
			return err
		}
		switch {
		case c.age() > Far && !frozen:
			frozen, err = true, s.freeze(ctx)
		case c.next >= target:
			return nil
		case c.age() > maxAge/2:
			return fmt.Errorf("%s: VACUUM FREEZE leaves a table that is %d transactions old: drop orphaned temporary tables, and repeat", s.Data, c.age())
		default:
			next := c.step(target)
			_, err = s.run(ctx, "", "pg_resetwal", "--epoch", strconv.FormatUint(next>>32, 10), "-x", strconv.FormatUint(uint64(uint32(next)), 10), "-D", s.Data)
			frozen = false
		}
		if err != nil {
			return err
		}
	}
}

// control is what matters of pg_control.
type control struct {
	state   string
	next    uint64
	oldest  uint32 // no unfrozen row has an older ID
	perPage uint64 // IDs in a page of the commit log
}

func (c control) age() uint32 { return uint32(c.next) - c.oldest }

// step is the next ID on the way to target. Whole epochs cost nothing. Any other step ends at the start of a page of the commit log,
// which PostgreSQL then creates; the first page of an epoch starts with reserved IDs.
func (c control) step(target uint64) uint64 {
	if epochs := (target - c.next + c.perPage) >> 32; epochs > 0 {
		return c.next + epochs<<32
	}
	next := (min(target, c.next+uint64(maxAge-c.age())) + c.perPage - 1) / c.perPage * c.perPage
	if uint32(next) == 0 {
		next += c.perPage
	}
	return next
}

func (s Server) control(ctx context.Context) (c control, err error) {
	out, err := s.run(ctx, "", "pg_controldata", "-D", s.Data)
	if err != nil {
		return c, err
	}
	fields := map[string]string{}
	for line := range strings.Lines(out) {
		name, value, _ := strings.Cut(line, ":")
		fields[strings.TrimPrefix(name, "Latest checkpoint's ")] = strings.TrimSpace(value)
	}
	var epoch, low, block uint64
	_, err = fmt.Sscanf(fields["NextXID"]+" "+fields["oldestXID"]+" "+fields["Database block size"], "%d:%d %d %d", &epoch, &low, &c.oldest, &block)
	if err != nil || block == 0 || fields["WARNING"] != "" {
		return c, errors.New("pg_controldata cannot read pg_control: use the programs of the server's version")
	}
	c.state, c.next, c.perPage = fields["Database cluster state"], epoch<<32|low, 4*block
	return c, nil
}
