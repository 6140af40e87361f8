package reinit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/logkey"
	"mtm/internal/text/anybytes"
	"mtm/logrep/initcopy"
)

// This file keeps how far the node's sequences have counted, in a file that outlives its database and journal.

const (
	positionsFile = "sequences.json"
	positionsWait = 2 * time.Second        // at a stop, for a sequence that a prepared transaction has locked
	positionsEach = 100 * time.Millisecond // more, for each database
)

// NoteEnd saves the positions when a member has stopped: at its next start it may have another PostgreSQL. A database that cannot be read
// keeps those that were saved before.
func (sup *Supervisor) NoteEnd(ctx context.Context, databases []mtm.DatabaseID, connect func(mtm.DatabaseID) localpg.ConnectFunc) {
	all, saved := initcopy.Positions{}, sup.Positions()
	ctx, cancel := context.WithTimeout(ctx, positionsWait+time.Duration(len(databases))*positionsEach)
	defer cancel()
	var failed error
	for _, id := range databases {
		now, err := readPositions(ctx, connect(id))
		if failed = cmp.Or(failed, err); err != nil {
			now = saved.In(id)
		}
		for name, last := range now {
			all[initcopy.PositionKey(id, name)] = last
		}
	}
	if err := errors.Join(failed, sup.writePositions(all)); err != nil {
		sup.log.Warn("could not save the positions of the sequences", logkey.Error, err)
	}
}

func readPositions(ctx context.Context, connect localpg.ConnectFunc) (initcopy.Positions, error) {
	conn, err := connect(ctx, pgpool.Stop)
	if err != nil {
		return nil, err
	}
	defer localpg.CloseNow(conn)
	return initcopy.ReadPositions(ctx, conn)
}

// savePositions adds those of a database that is about to be discarded. It may be an older copy, so the further position counts.
func (sup *Supervisor) savePositions(ctx context.Context, id mtm.DatabaseID, conn *pgx.Conn) error {
	now, err := initcopy.ReadPositions(ctx, conn)
	if err != nil {
		return err
	}
	descending := map[string]bool{}
	rows, _ := conn.Query(ctx, "SELECT format('%I.%I', schemaname, sequencename) FROM pg_sequences WHERE increment_by < 0")
	var name string
	if _, err := pgx.ForEachRow(rows, []any{&name}, func() error { descending[name] = true; return nil }); err != nil {
		return err
	}
	all := initcopy.Positions{}
	maps.Copy(all, sup.Positions())
	for name, last := range now {
		key := initcopy.PositionKey(id, name)
		if saved, known := all[key]; !known || (last < saved) == descending[name] {
			all[key] = last
		}
	}
	return sup.writePositions(all)
}

func (sup *Supervisor) writePositions(p initcopy.Positions) error {
	text, err := anybytes.Marshal(p)
	if err != nil {
		return fmt.Errorf("encode %s: %w", positionsFile, err)
	}
	return sup.writeFile(positionsFile, text)
}

// Positions are those that were saved last; nil: there are none, or they cannot be read.
func (sup *Supervisor) Positions() (p initcopy.Positions) {
	text, err := os.ReadFile(sup.path(positionsFile))
	if err == nil {
		err = anybytes.Unmarshal(text, &p)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		sup.log.Warn("ignoring the saved positions of the sequences", "file", sup.path(positionsFile), logkey.Error, err)
		return nil
	}
	return p
}
