package databases

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/admin"
	"mtm/admin/ownport"
	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/internal/pg/hidden"
	"mtm/sql/schema"
)

// This file makes a database of this node's server a replicated one. It is closed to clients while the other nodes copy it. A node that
// is away could not do that later, so the order needs all that are configured.

const (
	electionLimit = 10 * time.Second // for which an addition waits until all nodes are online
	electionPause = 100 * time.Millisecond
)

// betweenElections is inTurn, and tries again if an election is in the way, as one often is in a cluster's first second.
func (r *Registry) betweenElections(ctx context.Context, do func(home *pgx.Conn) error) error {
	for conflicts, end := 0, time.Now().Add(electionLimit); ; {
		err := r.inTurn(ctx, do)
		switch e := asError(err); {
		case e == nil:
			return nil
		case e.Code == mtm.CodeSerialization && conflicts < orderTries:
			conflicts, end = conflicts+1, time.Now().Add(electionLimit)
		case e.Code != mtm.CodeCannotConnect || time.Now().After(end):
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(electionPause):
		}
	}
}

// ReplicateAll has CREATE DATABASE make replicated ones from now on.
func (r *Registry) ReplicateAll(ctx context.Context) error {
	return r.betweenElections(ctx, func(conn *pgx.Conn) error {
		seen, err := schema.ReadSettings(ctx, conn)
		if err != nil || seen.AllDatabases() {
			return err
		}
		if _, err := r.checkNodes(); err != nil {
			return err
		}
		return r.cfg.Settings.Change(ctx, seen, schema.SettingAllDatabases, "on")
	})
}

// checkNodes gives the generation, of which all configured nodes are members.
func (r *Registry) checkNodes() (generation uint64, _ error) {
	if r.cfg.Adding() {
		return 0, errors.New("a node is being added: wait until it is online")
	}
	return r.cfg.Core.AllOnline()
}

// Add replicates a database of this node, unless it is replicated already.
func (r *Registry) Add(ctx context.Context, a admin.Addition) (found admin.Added, _ error) {
	err := r.betweenElections(ctx, func(conn *pgx.Conn) error {
		s, err := look(ctx, conn, a.Name, "")
		_, _, reserved := hidden.Parse(s.Name)
		switch {
		case err != nil || s.Home || s.ID != 0:
			return err
		case !s.Exists:
			return fmt.Errorf("node %d has no database %q", r.cfg.NodeID, s.Name)
		case reserved, s.Name == "template0", s.Name == "template1":
			return fmt.Errorf("database %q cannot be replicated: databases that stay on their node are copied from it", s.Name)
		case r.cfg.Settings.Excluded(s.Name):
			return fmt.Errorf("database %q is excluded: take that back with mtmctl databases exclude --undo", s.Name)
		case s.Reached:
			return errLimit
		}
		if _, err := r.checkNodes(); err != nil {
			return err
		}
		if names, err := subscriptionsOf(ctx, conn, s.Name); err != nil {
			return err
		} else if len(names) > 0 {
			found.Warning = fmt.Sprintf("database %q has subscriptions, whose later rows reach node %d only: %s. %s",
				s.Name, r.cfg.NodeID, schema.ListNames(names), schema.SubscriptionsFix)
		}
		if found.Empty, err = r.checkAddition(ctx, conn, s.Name); err != nil || a.DryRun {
			return err
		}
		err = r.send(ctx, conn, schema.DatabaseOrder{Verb: schema.AddDatabase, ID: newID(), Name: s.Name, Force: true}, nil)
		if err == nil {
			r.cfg.Log.Info("a database is replicated from now on", "database", s.Name)
		}
		return err
	})
	return found, err
}

// sweepAdditions takes schema mtm out of the databases whose order to add them has certainly failed (D4). The caller holds sweeper.
func (r *Registry) sweepAdditions(ctx context.Context, home *pgx.Conn) (again bool, failed error) {
	all, failed := schema.ReadAdditions(ctx, home)
	for _, a := range all {
		done, err := r.sweepAddition(ctx, home, a)
		if again = again || !done; err != nil {
			failed = errors.Join(failed, fmt.Errorf("database %q, which was not added: %w", a.Name, err))
		}
	}
	return again, failed
}

func (r *Registry) sweepAddition(ctx context.Context, home *pgx.Conn, a schema.Addition) (done bool, err error) {
	if status := r.cfg.Core.Status(); status == nil || status.Status != mtm.StatusOnline || r.doors.has(func(c *closure) bool { return c.adds == a.Name }) {
		return false, nil
	}
	var pending, added bool
	if err := home.QueryRow(ctx, "SELECT "+pendingSQL).Scan(&pending); err != nil || pending {
		return false, err
	}
	err = home.QueryRow(ctx, `SELECT EXISTS (SELECT FROM mtm.databases WHERE datoid = $1)`, a.OID).Scan(&added)
	if err == nil && !added && a.Name != "" {
		err = r.within(ctx, a.Name, func(conn *pgx.Conn) error {
			if err := checkOID(ctx, conn.PgConn(), a.OID); err != nil {
				return err
			}
			return schema.UninstallBeside(ctx, conn)
		})
	}
	if err == nil {
		err = schema.ForgetAddition(ctx, home, a)
	}
	return err == nil, err
}

// noteAddition waits for a sweep that began before the database was closed.
func (a *arrangement) noteAddition(ctx context.Context) error {
	a.sweeper.Lock()
	defer a.sweeper.Unlock()
	return schema.NoteAddition(ctx, a.conn, a.order.Name)
}

// add closes the database. Its origin installs schema mtm there, and each other node copies it.
func (a *arrangement) add(ctx context.Context) error {
	o := a.order
	if o.Origin != a.cfg.NodeID {
		return a.copy(ctx)
	}
	if err := a.noteAddition(ctx); err != nil {
		return err
	}
	if err := ownport.CloseIfPrepared(ctx, a.conn, o.Name); err != nil {
		return err
	}
	if err := a.vacate(ctx, o.Name); err != nil {
		return err
	}
	err := a.within(ctx, o.Name, func(conn *pgx.Conn) error {
		if err := schema.UninstallBeside(ctx, conn); err != nil { // what an interrupted attempt has left
			return err
		}
		return schema.InstallBeside(ctx, conn, a.conn)
	})
	if err == nil {
		err = a.vacate(ctx, o.Name) // who came meanwhile has no guard
	}
	if err == nil && a.origin {
		a.generation, err = a.checkNodes()
	}
	return err
}

func (a *arrangement) copy(ctx context.Context) error {
	o := a.order
	if a.insists {
		return a.errAway()
	}
	if err := a.checkReplaceable(ctx, a.conn, o.Name); err != nil {
		return err
	}
	if err := hidden.Drop(ctx, a.conn, hidden.Database(hidden.New, o.ID)); err != nil {
		return err
	}
	if err := a.fill(ctx, o.Name); err != nil {
		return err
	}
	if err := ownport.CloseIfPrepared(ctx, a.conn, o.Name); err != nil {
		return err
	}
	if err := a.vacate(ctx, o.Name); err != nil {
		return err
	}
	return a.checkReplaceable(ctx, a.conn, o.Name)
}

// fill makes the order's hidden database a copy of the one that has this name on the origin.
func (a *arrangement) fill(ctx context.Context, name string) error {
	if a.insists {
		return a.errAway()
	}
	source := *a.order
	source.Name = name
	return a.cfg.Fill(ctx, source)
}

func (a *arrangement) errAway() error {
	return fmt.Errorf("database %q was added while this node was away: give the node a fresh copy with mtmctl reinit", a.order.Name)
}

// checkReplaceable fails if this node has a database of that name that is not empty.
func (r *Registry) checkReplaceable(ctx context.Context, home *pgx.Conn, name string) error {
	var exists bool
	if err := home.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_database WHERE datname = $1)`, name).Scan(&exists); err != nil || !exists {
		return err
	}
	return r.within(ctx, name, func(conn *pgx.Conn) error {
		object, err := schema.FirstObject(ctx, conn)
		if err == nil && object != "" {
			err = &mtm.Error{
				Code: "42P04", Msg: fmt.Sprintf("node %d has a database %s of its own, with %s", r.cfg.NodeID, quoted(name), object),
				Hint: "Drop or rename it there.",
			}
		}
		return err
	})
}

// CheckReplaceable is for a new node, before it copies a database.
func (r *Registry) CheckReplaceable(ctx context.Context, name string) error {
	conn, err := r.orderSession(ctx)
	if err != nil {
		return err
	}
	defer localpg.CloseNow(conn)
	return r.checkReplaceable(ctx, conn, name)
}

// nameCopies completes the addition of this node, which has left them under their hidden names.
func (r *Registry) nameCopies(ctx context.Context, conn *pgx.Conn) error {
	rows, _ := conn.Query(ctx, `SELECT id, due_name::text FROM mtm.databases WHERE due_name IS NOT NULL`)
	due, err := pgx.CollectRows(rows, pgx.RowToStructByPos[struct {
		ID   mtm.DatabaseID
		Name string
	}])
	for _, d := range due {
		a := &arrangement{Registry: r, order: &schema.DatabaseOrder{}, conn: conn, insists: true}
		if err = cmp.Or(a.vacate(ctx, d.Name), r.checkReplaceable(ctx, conn, d.Name)); err == nil {
			_, err = conn.Exec(ctx, `WITH named AS (UPDATE mtm.databases SET due_name = NULL WHERE id = $1) SELECT mtm.show_database($1, $2::text::name, true)`, d.ID, d.Name)
		}
		if err != nil {
			return fmt.Errorf("give the copy of database %q its name: %w", d.Name, err)
		}
	}
	return err
}
