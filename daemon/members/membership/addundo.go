package membership

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/daemon/localpg"
	"mtm/daemon/store"
	"mtm/internal/process/retry"
	"mtm/logrep/initcopy"
	"mtm/logrep/slots"
)

var taskTidy = retry.Task{
	Failure: "could not clean up after an interrupted add-node or init-cluster", Level: slog.LevelWarn, Slow: true,
	Hint: retry.SeePostgres,
}

var taskRemove = retry.Task{Failure: "could not clean up after an interrupted rehearsal of a copy", Level: slog.LevelWarn, Slow: true, Hint: retry.SeePostgres}

// This file remembers what add changes, and makes it undone: after an error, or at the next start after a crash.

const (
	addKey   = "adding"
	undoWait = time.Minute
)

// addState is what must be undone after a crash.
type addState struct {
	Roles []string   `json:"roles"`
	Copy  string     `json:"copy,omitempty"` // while rows are copied: the donor's name of the copy. It, or another one, can go on with them
	Donor store.Node `json:"donor"`

	Founding bool `json:"founding,omitempty"` // it is init-cluster, which has found no schema mtm, and is making that and the slot
}

func (mgr *Manager) saveAdding(s *addState) error {
	if s == nil {
		return mgr.cfg.Journal.Put(addKey, nil)
	}
	text, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return mgr.cfg.Journal.Put(addKey, text)
}

// loadAdding gives nil if nothing is to be undone.
func (mgr *Manager) loadAdding() (*addState, error) {
	text, err := mgr.cfg.Journal.Get(addKey)
	if err != nil || text == nil {
		return nil, err
	}
	s := &addState{}
	return s, json.Unmarshal(text, s)
}

// undoAdd makes PostgreSQL as it was before add.
func (mgr *Manager) undoAdd(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, undoWait)
	defer cancel()
	s, err := mgr.loadAdding()
	if err != nil || s == nil {
		return err
	}
	if s.Founding {
		return mgr.undoJoin(ctx)
	}
	var pg *pgconn.PgError
	if err := slots.DropSlot(ctx, mgr.cfg.Logrep()); err != nil && !(errors.As(err, &pg) && pg.Code == "3D000") {
		return err
	}
	t, err := initcopy.NewTarget(ctx, mgr.cfg.Postgres)
	if err == nil {
		err = t.Undo(ctx, s.Roles)
	}
	if err == nil {
		err = mgr.saveAdding(nil)
	}
	return err
}

// endAdd removes what was kept to undo it.
func (mgr *Manager) endAdd(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, undoWait)
	defer cancel()
	t, err := initcopy.NewTarget(ctx, mgr.cfg.Postgres)
	if err == nil {
		err = t.Clean(ctx)
	}
	if err == nil {
		err = mgr.saveAdding(nil)
	}
	return err
}

// UndoLater undoes a copy of an earlier life, unless somebody goes on with it in time.
func (mgr *Manager) UndoLater(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-time.After(copyGrace):
	}
	if !mgr.adding.TryLock() {
		return nil // somebody does, or will undo it
	}
	defer mgr.adding.Unlock()
	if cluster, err := mgr.cfg.Store.LoadCluster(); err != nil || cluster != nil {
		return err
	}
	return mgr.tidyUntil(ctx, mgr.undoAdd, localpg.Retry)
}

// Tidy undoes at a start what a crash has interrupted, as soon as PostgreSQL answers.
func (mgr *Manager) Tidy(ctx context.Context) error {
	if s, err := mgr.loadAdding(); err != nil || s != nil && s.Copy != "" {
		if err == nil {
			mgr.cfg.Log.Info("a copy was interrupted: mtmctl add-node can resume it", "for", copyGrace.String())
		}
		return err // undoLater
	}
	return mgr.tidyUntil(ctx, mgr.undoAdd, localpg.Retry)
}

// tidyMember removes what was there before the copy, if that is left to do, while the node serves.
func (mgr *Manager) tidyMember(ctx context.Context) error {
	return mgr.tidyUntil(ctx, mgr.endAdd, undoWait)
}

// tidyUntil tries again and again until PostgreSQL can do it, or ctx ends.
func (mgr *Manager) tidyUntil(ctx context.Context, do func(context.Context) error, pause time.Duration) error {
	defer taskTidy.Succeeded(mgr.cfg.Log)
	for {
		s, err := mgr.loadAdding()
		if err != nil || s == nil {
			return err
		}
		if err = do(ctx); err == nil {
			mgr.cfg.Log.Info("cleaned up after an interrupted add-node")
			return nil
		}
		taskTidy.Failed(mgr.cfg.Log, err)
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(pause):
		}
	}
}
