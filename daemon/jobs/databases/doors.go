package databases

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
	"mtm/internal/pg/hidden"
	"mtm/logrep"
	"mtm/sql/schema"
)

// doors keep sessions out of the databases that orders are at. The zero value is ready.
type doors struct {
	mu      sync.Mutex
	closed  []*closure
	changed chan struct{} // closed when one has ended; nil: nobody waits
}

// closure is one order's hold on a database.
type closure struct {
	order    mtm.DatabaseID // schema.DatabaseOrder.ID
	database mtm.DatabaseID // 0: none that is replicated
	adds     string         // the name of one that is not yet
	forced   bool           // its transactions are aborted
	visited  bool           // mtmd has connected to it since it was found empty
}

func (d *doors) close(c *closure) (open func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.closed = append(d.closed, c)
	return sync.OnceFunc(func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		if d.closed = slices.DeleteFunc(d.closed, func(other *closure) bool { return other == c }); d.changed != nil {
			close(d.changed)
			d.changed = nil
		}
	})
}

func (d *doors) has(is func(*closure) bool) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.ContainsFunc(d.closed, is)
}

// pass waits until no order is at a database.
func (d *doors) pass(ctx context.Context, id mtm.DatabaseID) error {
	for {
		d.mu.Lock()
		if !slices.ContainsFunc(d.closed, func(c *closure) bool { return c.database == id }) {
			d.mu.Unlock()
			return nil
		}
		if d.changed == nil {
			d.changed = make(chan struct{})
		}
		changed := d.changed
		d.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("the database is being copied, renamed or dropped: %w", context.Cause(ctx))
		}
	}
}

// visit notes a new connection of mtmd. No transaction commits in a database without one (D2).
func (d *doors) visit(id mtm.DatabaseID) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, c := range d.closed {
		c.visited = c.visited || c.database == id
	}
}

// forgetVisits precedes a look that finds the database of c without sessions.
func (d *doors) forgetVisits(c *closure) {
	d.mu.Lock()
	defer d.mu.Unlock()
	c.visited = false
}

// Refusal implements logrep.Databases.
func (r *Registry) Refusal(id mtm.DatabaseID) *mtm.Error {
	if id != mtm.HomeDatabase && r.doors.has(func(c *closure) bool { return c.database == id && c.forced }) {
		return mtm.Conflict("The database is being dropped.")
	}
	return nil
}

func cannotConnect(err error) *mtm.Error {
	return &mtm.Error{Code: mtm.CodeCannotConnect, Msg: "could not find out whether the database is replicated", Detail: err.Error(), Err: err}
}

// closedToClients refuses a database whose name says that it is not to be used.
func (r *Registry) closedToClients(name string) *mtm.Error {
	if _, _, reserved := hidden.Parse(name); reserved {
		return &mtm.Error{Code: "55000", Msg: fmt.Sprintf("database %q is being created or dropped", name)}
	}
	if r.doors.has(func(c *closure) bool { return c.adds == name }) {
		return &mtm.Error{Code: mtm.CodeCannotConnect, Msg: fmt.Sprintf("database %q is being added to the cluster", name), Hint: "Connect again when its copy is complete."}
	}
	return nil
}

// Find gives the ID of the database that a client asks for; 0: it is none of those beside the home. It waits while an order is at it.
func (r *Registry) Find(ctx context.Context, name string) (mtm.DatabaseID, *mtm.Error) {
	for {
		if e := r.closedToClients(name); e != nil {
			return 0, e
		}
		d, err := r.find(ctx, func(d schema.Database) bool { return d.Name == name })
		if errors.Is(err, logrep.ErrNoDatabase) {
			return 0, nil
		}
		if err == nil && !r.doors.has(func(c *closure) bool { return c.database == d.ID }) {
			return d.ID, nil
		}
		if err == nil {
			err = r.doors.pass(ctx, d.ID)
		}
		if err != nil {
			return 0, cannotConnect(err)
		}
	}
}

// Confirm fails unless process pid is in what Find has given. From then on, no order can change that without ending the session.
func (r *Registry) Confirm(ctx context.Context, name string, found mtm.DatabaseID, pid int32) *mtm.Error {
	if e := r.closedToClients(name); e != nil || !r.Any() {
		return e
	}
	var id mtm.DatabaseID
	err := r.lookUp(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		return conn.QueryRow(ctx, `SELECT coalesce((SELECT id FROM mtm.databases, pg_stat_get_activity($1) WHERE datid = datoid), 0)`, pid).Scan(&id)
	})
	if err != nil {
		return cannotConnect(err)
	}
	if id != found {
		return &mtm.Error{Code: mtm.CodeCannotConnect, Msg: fmt.Sprintf("database %q was created, renamed or dropped during the login", name), Hint: "Connect again."}
	}
	return nil
}
