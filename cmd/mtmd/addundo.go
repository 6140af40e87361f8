package main

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/logrep"
	"mtm/logrep/initcopy"
)

// This file remembers what add changes, and makes it undone: after an error, or at the next start after a crash.

const (
	addKey   = "adding"
	undoWait = time.Minute
)

// addState is what must be undone after a crash.
type addState struct {
	Roles []string  `json:"roles"`
	Copy  string    `json:"copy,omitempty"` // while rows are copied: the donor's name of the copy. It, or another one, can go on with them
	Donor nodeState `json:"donor"`
}

func (d *daemon) saveAdding(s *addState) error {
	if s == nil {
		return d.journal.Put(addKey, nil)
	}
	text, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return d.journal.Put(addKey, text)
}

// loadAdding gives nil if nothing is to be undone.
func (d *daemon) loadAdding() (*addState, error) {
	text, err := d.journal.Get(addKey)
	if err != nil || text == nil {
		return nil, err
	}
	s := &addState{}
	return s, json.Unmarshal(text, s)
}

// undoAdd makes PostgreSQL as it was before add.
func (d *daemon) undoAdd(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, undoWait)
	defer cancel()
	s, err := d.loadAdding()
	if err != nil || s == nil {
		return err
	}
	var pg *pgconn.PgError
	if err := logrep.DropSlot(ctx, d.logrepConfig()); err != nil && !(errors.As(err, &pg) && pg.Code == "3D000") {
		return err
	}
	t, err := initcopy.NewTarget(ctx, d.cfg.Postgres)
	if err == nil {
		err = t.Undo(ctx, s.Roles)
	}
	if err == nil {
		err = d.saveAdding(nil)
	}
	return err
}

// endAdd removes what was kept to undo it.
func (d *daemon) endAdd(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, undoWait)
	defer cancel()
	t, err := initcopy.NewTarget(ctx, d.cfg.Postgres)
	if err == nil {
		err = t.Clean(ctx)
	}
	if err == nil {
		err = d.saveAdding(nil)
	}
	return err
}

// undoLater undoes a copy of an earlier life, unless somebody goes on with it in time.
func (d *daemon) undoLater(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-time.After(copyGrace):
	}
	if !d.adding.TryLock() {
		return nil // somebody does, or will undo it
	}
	defer d.adding.Unlock()
	if cluster, err := d.loadCluster(); err != nil || cluster != nil {
		return err
	}
	return d.tidyUntil(ctx, d.undoAdd, startupRetry)
}

// tidy undoes at a start what a crash has interrupted, as soon as PostgreSQL answers.
func (d *daemon) tidy(ctx context.Context) error {
	if s, err := d.loadAdding(); err != nil || s != nil && s.Copy != "" {
		if err == nil {
			d.log.Info("a copy was interrupted: mtmctl add-node can resume it", "for", copyGrace.String())
		}
		return err // undoLater
	}
	return d.tidyUntil(ctx, d.undoAdd, startupRetry)
}

// tidyMember removes what was there before the copy, if that is left to do, while the node serves.
func (d *daemon) tidyMember(ctx context.Context) error { return d.tidyUntil(ctx, d.endAdd, undoWait) }

// tidyUntil tries again and again until PostgreSQL can do it, or ctx ends.
func (d *daemon) tidyUntil(ctx context.Context, do func(context.Context) error, pause time.Duration) error {
	for said := false; ; {
		s, err := d.loadAdding()
		if err != nil || s == nil {
			return err
		}
		if err = do(ctx); err == nil {
			d.log.Info("cleaned up after an interrupted add-node")
			return nil
		}
		if !said {
			d.log.Warn("could not clean up after an interrupted add-node; retrying", keyError, err)
			said = true
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(pause):
		}
	}
}
