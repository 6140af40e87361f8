package databases

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"

	"mtm/daemon/fault"
	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/internal/pg/hidden"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/retry"
	"mtm/internal/text/anybytes"
	"mtm/logrep/payload"
	"mtm/sql/schema"
)

// This file does the part of an order that precedes its transaction, on every node.

const (
	vacateLimit = 5 * time.Second // as long as PostgreSQL waits for the sessions of a database to end
	vacatePause = 10 * time.Millisecond
	ownEvery    = 500 * time.Millisecond // mtmd's idle sessions are ended again while an order lasts
	cancelLimit = 2 * time.Second        // for PostgreSQL to heed a cancel request
)

// arrangement is one attempt on this node.
type arrangement struct {
	*Registry
	order   *schema.DatabaseOrder
	conn    *pgx.Conn // in the home
	origin  bool      // the order is not sent yet
	insists bool      // it may be committed already, and the node serves no client
	hold    closure
	// inTemplate runs a statement in the client's session, if that is in the order's template. Else it is nil.
	inTemplate func(sql string) error

	generation uint64 // in which the origin must send the order, or settings.AnyGeneration
}

// Arrange implements logrep.Databases.
func (r *Registry) Arrange(ctx context.Context, gid mtm.GID, text string) (done func(), err error) {
	var order schema.DatabaseOrder
	if err := anybytes.Unmarshal([]byte(text), &order); err != nil {
		return nil, fmt.Errorf("%w: an order about a database: %w", payload.ErrPayload, err)
	}
	conn, err := r.orderSession(ctx)
	if err != nil {
		return nil, err
	}
	defer localpg.CloseNow(conn)
	status := r.cfg.Core.Status()
	insists := status == nil || status.Status != mtm.StatusOnline || gid.Gen < status.Generation.Num
	done, err = (&arrangement{Registry: r, order: &order, conn: conn, insists: insists}).run(ctx)
	if pg, is := errors.AsType[*pgconn.PgError](err); is {
		err = asError(pg)
	}
	return done, err
}

// Undisturbed implements logrep.Databases (D2).
func (r *Registry) Undisturbed(text string) error {
	var order schema.DatabaseOrder
	if err := anybytes.Unmarshal([]byte(text), &order); err != nil {
		return err
	}
	return r.undisturbed(order)
}

func (r *Registry) undisturbed(order schema.DatabaseOrder) error {
	if order.TemplateID != 0 && r.doors.has(func(c *closure) bool { return c.order == order.ID && c.visited }) {
		return mtm.Conflict("The template was used while it was copied.")
	}
	return nil
}

// orderSession is in the home. The end of a context cancels its statement: a copy of a database would go on without it.
func (r *Registry) orderSession(ctx context.Context) (*pgx.Conn, error) {
	return r.cfg.Server.ConnectAt(ctx, pgpool.Order, func(conf *pgconn.Config) error {
		conf.BuildContextWatcherHandler = func(conn *pgconn.PgConn) ctxwatch.Handler {
			return &pgconn.CancelRequestContextWatcherHandler{Conn: conn, DeadlineDelay: cancelLimit}
		}
		return nil
	})
}

// run arranges the order. The database stays closed until done.
func (a *arrangement) run(ctx context.Context) (done func(), err error) {
	o := a.order
	a.any.Store(true)
	a.hold = closure{order: o.ID, database: o.ID, forced: o.Force}
	switch o.Verb {
	case schema.CreateDatabase:
		a.hold.database = o.TemplateID
	case schema.AddDatabase:
		a.hold.database, a.hold.adds = 0, o.Name
	case schema.RenameDatabase, schema.DropDatabase:
	default:
		return nil, &mtm.Error{Code: mtm.CodeNotSupported, Msg: fmt.Sprintf("the order to %.20q a database is not known", o.Verb), Hint: "Upgrade mtmd on this node."}
	}
	open := a.doors.close(&a.hold)
	closed, reopen := context.WithCancel(context.WithoutCancel(ctx))
	// PostgreSQL would wait in vain for one that comes after vacate. Nobody waits for this, since it may wait for the order.
	go func() { _ = retry.Every(closed, ownEvery, a.leave) }()
	done = func() {
		reopen()
		open()
		a.dirty.Store(true)
	}
	if err := a.steps(ctx); err != nil {
		done()
		return nil, err
	}
	fault.Point("database-arranged")
	return done, nil
}

func (a *arrangement) steps(ctx context.Context) error {
	template := a.order.Template
	if id := a.hold.database; id != 0 {
		var err error
		if template, err = a.nameOf(ctx, id); errors.Is(err, pgx.ErrNoRows) && a.order.Verb == schema.DropDatabase {
			return nil // it was dropped here by hand
		} else if err != nil {
			return fmt.Errorf("find the database with ID %d: %w", id, err)
		}
		if err := a.checkUnsubscribed(ctx, template); err != nil {
			return err
		}
		if err := a.vacate(ctx, template); err != nil {
			return err
		}
	}
	switch a.order.Verb {
	case schema.CreateDatabase:
		return a.create(ctx, template)
	case schema.AddDatabase:
		return a.add(ctx)
	default:
		return nil
	}
}

func (a *arrangement) nameOf(ctx context.Context, id mtm.DatabaseID) (name string, err error) {
	err = a.conn.QueryRow(ctx, `SELECT datname::text FROM mtm.databases JOIN pg_database ON oid = datoid WHERE id = $1`, id).Scan(&name)
	return name, err
}

// vacate waits until a database has no sessions and no prepared transactions. It ends mtmd's own, and by force those of clients.
func (a *arrangement) vacate(ctx context.Context, name string) error {
	for end := time.Now().Add(vacateLimit); ; {
		a.leave()
		if a.insists || a.order.Force {
			if err := a.terminate(ctx, name); err != nil {
				return err
			}
		}
		a.doors.forgetVisits(&a.hold)
		var sessions, prepared int
		err := a.conn.QueryRow(ctx, `SELECT (SELECT count(*) FROM pg_stat_activity WHERE datname = $1 AND backend_type <> 'autovacuum worker'),
			(SELECT count(*) FROM pg_prepared_xacts WHERE database = $1)`, name).Scan(&sessions, &prepared)
		if err != nil || sessions+prepared == 0 {
			return err
		}
		if time.Now().After(end) {
			return a.inUse(name, prepared)
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(vacatePause):
		}
	}
}

// leave ends the sessions that mtmd has in the order's database and does not use.
func (a *arrangement) leave() {
	if id := a.hold.database; id != 0 {
		a.endOwnSessions(id)
	}
}

func (a *arrangement) inUse(name string, prepared int) *mtm.Error {
	e := &mtm.Error{
		Code: "55006", Msg: fmt.Sprintf("database %s is being accessed by other users", quoted(name)),
		Detail: fmt.Sprintf("There are other sessions using the database on node %d.", a.cfg.NodeID),
	}
	if a.order.Verb == schema.CreateDatabase {
		e.Msg = "source " + e.Msg
	}
	if prepared > 0 {
		e.Detail = fmt.Sprintf("There are prepared transactions using the database on node %d.", a.cfg.NodeID)
	}
	return e
}

// terminate ends the clients' sessions in a database, if the order's role may.
func (a *arrangement) terminate(ctx context.Context, name string) error {
	rows, _ := a.conn.Query(ctx, `SELECT pid FROM pg_stat_activity WHERE datname = $1 AND backend_type <> 'autovacuum worker' AND pid <> ALL ($2)`,
		name, pgpool.OwnProcesses())
	pids, err := pgx.CollectRows(rows, pgx.RowTo[int32])
	if err != nil || len(pids) == 0 {
		return err
	}
	end := func() error {
		_, err := a.conn.Exec(ctx, `SELECT pg_terminate_backend(pid) FROM unnest($1::int4[]) pid`, pids)
		return err
	}
	if a.insists {
		return end()
	}
	return a.asClient(ctx, end)
}

// asClient runs do with the rights of the order's role. do runs no code of users.
func (a *arrangement) asClient(ctx context.Context, do func() error) error {
	if a.order.Role == "" {
		return do()
	}
	if _, err := a.conn.Exec(ctx, "SET ROLE "+ident(a.order.Role)); err != nil {
		return err
	}
	err := do()
	if _, reset := a.conn.Exec(context.WithoutCancel(ctx), "RESET ROLE"); err == nil {
		err = reset
	}
	return err
}

// create makes the hidden database, as the client asked for it.
func (a *arrangement) create(ctx context.Context, template string) error {
	o, name := a.order, hidden.Database(hidden.New, a.order.ID)
	if err := hidden.Drop(ctx, a.conn, name); err != nil { // of an earlier attempt
		return err
	}
	if o.Copied && !a.origin {
		return a.fill(ctx, hidden.Database(hidden.Old, o.ID))
	}
	err := a.createAs(ctx, name, template)
	var open bool
	if err == nil {
		err = a.conn.QueryRow(ctx, `SELECT datallowconn FROM pg_database WHERE datname = $1`, name).Scan(&open)
	}
	if err != nil {
		return err
	}
	if !open {
		return failure("55006", "database %s would be replicated, and cannot be closed to connections", o.Name)
	}
	err = a.within(ctx, name, func(conn *pgx.Conn) error {
		if o.TemplateID != 0 {
			return schema.AdoptClone(ctx, conn)
		}
		if err := a.inspect(ctx, conn); err != nil {
			return err
		}
		return schema.InstallBeside(ctx, conn, a.conn)
	})
	if err != nil || !o.Copied {
		return err
	}
	return a.leaveModel(ctx, name)
}

// leaveModel gives the other nodes a twin of the hidden database to copy, because the order's transaction locks that one.
func (a *arrangement) leaveModel(ctx context.Context, name string) error {
	model := hidden.Database(hidden.Old, a.order.ID)
	if err := hidden.Drop(ctx, a.conn, model); err != nil { // of an earlier attempt
		return err
	}
	if _, err := a.conn.Exec(ctx, "SELECT mtm.rename_database($1, $2)", name, model); err != nil {
		return err
	}
	if err := a.createAs(ctx, name, model); err != nil {
		return err
	}
	return a.within(ctx, name, func(conn *pgx.Conn) error { return schema.AdoptClone(ctx, conn) })
}

// createAs runs CREATE DATABASE with the order's role and options.
func (a *arrangement) createAs(ctx context.Context, name, template string) error {
	sql := "CREATE DATABASE " + ident(name) + " TEMPLATE " + ident(template) + " " + a.order.Options
	if a.inTemplate != nil && template == a.order.Template {
		return a.inTemplate(sql)
	}
	return a.asClient(ctx, func() error { // one statement: the options are the client's text
		return a.conn.PgConn().ExecParams(ctx, sql, nil, nil, nil, nil).Read().Err
	})
}

// inspect makes sure that a copy of a template that is not replicated will be the same on all nodes. If the origin's has objects, the
// others copy that.
func (a *arrangement) inspect(ctx context.Context, conn *pgx.Conn) error {
	o := a.order
	object, err := schema.FirstObject(ctx, conn)
	switch {
	case err != nil:
		return err
	case object == "":
		o.Copied = false // of an earlier attempt
		return a.compare(ctx, conn)
	case a.origin:
		o.Copied = true
		return a.checkCopy(ctx)
	}
	return &mtm.Error{
		Code: mtm.CodeNotSupported, Msg: fmt.Sprintf("template %s differs between the nodes", quoted(o.Template)),
		Detail: fmt.Sprintf("On node %d it is empty, and on node %d it has %s.", o.Origin, a.cfg.NodeID, object),
		Hint:   fmt.Sprintf("Make the templates equal, connect to node %d, or use TEMPLATE template0.", a.cfg.NodeID),
	}
}

// compare fails if the copy of an empty template differs from the origin's, as in its encoding.
func (a *arrangement) compare(ctx context.Context, conn *pgx.Conn) error {
	o := a.order
	likeness, err := schema.Likeness(ctx, conn)
	if a.origin {
		o.Likeness = likeness
	}
	if err == nil && likeness != o.Likeness {
		return &mtm.Error{
			Code: mtm.CodeNotSupported, Msg: fmt.Sprintf("template %s differs between the nodes", quoted(o.Template)),
			Detail: fmt.Sprintf("Node %d would have %s; node %d %s.", o.Origin, o.Likeness, a.cfg.NodeID, likeness),
			Hint:   "Make the templates equal, or use TEMPLATE template0 with ENCODING and LOCALE.",
		}
	}
	return err
}

// checkCopy fails if the other nodes cannot copy the origin's new database.
func (a *arrangement) checkCopy(ctx context.Context) (err error) {
	if a.generation, err = a.checkNodes(); err == nil {
		_, err = a.checkAddition(ctx, a.conn, hidden.Database(hidden.New, a.order.ID))
	}
	if err != nil {
		return &mtm.Error{
			Code: "55000", Msg: fmt.Sprintf("template %s is not empty, and cannot be copied to the other nodes", quoted(a.order.Template)),
			Detail: asError(err).Msg, Hint: "Use TEMPLATE template0, or a template that is replicated.",
		}
	}
	return nil
}

func ident(name string) string { return pgx.Identifier{name}.Sanitize() }

// quoted is a name as PostgreSQL's messages have it.
func quoted(name string) string { return `"` + name + `"` }

// asError is err for a client.
func asError(err error) *mtm.Error {
	if e, is := errors.AsType[*mtm.Error](err); is || err == nil {
		return e
	}
	if pg, is := errors.AsType[*pgconn.PgError](err); is {
		return &mtm.Error{Code: pg.Code, Msg: pg.Message, Detail: pg.Detail, Hint: pg.Hint}
	}
	return &mtm.Error{Code: "55000", Msg: err.Error(), Err: err}
}
