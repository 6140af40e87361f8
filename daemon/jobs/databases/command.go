package databases

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"

	"github.com/jackc/pgx/v5"

	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/internal/pg/hidden"
	"mtm/sql/gateway/api"
	"mtm/sql/schema"
	"mtm/sql/statement"
)

// This file turns a client's statement into an order, on its origin.

// orderTries bounds the attempts of an order that loses conflicts.
const orderTries = 5

// orderLock lets the cluster have one order at a time.
var orderLock = mtm.LockKey{Table: mtm.TableName{Schema: "mtm", Name: "databases"}}

// Concerns implements gateway.Databases.
func (r *Registry) Concerns() bool {
	return r.mayHaveAny() || r.cfg.Core.Status() != nil && r.cfg.Settings.Current().AllDatabases()
}

// Run implements gateway.Databases.
func (r *Registry) Run(ctx context.Context, c api.DatabaseCommand) (taken bool, _ *mtm.Error) {
	run := r.order
	if c.Restores != 0 && c.Refusal == nil {
		if !r.cfg.IsNode() {
			return false, nil
		}
		run = r.restore
	}
	taken = true // an error of inTurn is the answer
	err := r.inTurn(ctx, func(conn *pgx.Conn) (err error) {
		taken, err = run(ctx, conn, c)
		return err
	})
	return taken, asError(err)
}

// order is Run in its turn.
func (r *Registry) order(ctx context.Context, conn *pgx.Conn, c api.DatabaseCommand) (taken bool, _ error) {
	order, err := r.orderFor(ctx, conn, c)
	if order == nil {
		return err != nil, err
	}
	var inTemplate func(sql string) error
	if order.Template == c.Current {
		inTemplate = c.InSession
	}
	return true, r.send(ctx, conn, *order, inTemplate)
}

// inTurn runs do when no other order is under way, and this node has the effects of all earlier ones.
func (r *Registry) inTurn(ctx context.Context, do func(home *pgx.Conn) error) error {
	if err := r.cfg.Core.Commits().Admit(ctx, true); err != nil {
		return err
	}
	conn, err := r.orderSession(ctx)
	if err != nil {
		return err
	}
	defer localpg.CloseNow(conn)
	locks, pid := r.cfg.Core.Locks(), int32(conn.PgConn().PID())
	defer locks.ReleaseAll(pid, mtm.GID{}) // Everywhere returns when all members have finished
	if _, e := locks.Acquire(ctx, pid, orderLock, mtm.LockExclusive, false); e != nil {
		return e
	}
	return do(conn)
}

// send arranges an order here, and commits it on all nodes.
func (r *Registry) send(ctx context.Context, conn *pgx.Conn, order schema.DatabaseOrder, inTemplate func(sql string) error) error {
	order.Origin = r.cfg.NodeID
	defer r.sweepEverywhere(context.WithoutCancel(ctx), conn)
	for try := 1; ; try++ {
		a := &arrangement{Registry: r, order: &order, conn: conn, origin: true, inTemplate: inTemplate}
		done, err := a.run(ctx)
		if err != nil {
			return err
		}
		err = r.cfg.Settings.InGeneration(ctx, a.generation, func(tx pgx.Tx) error {
			if err := schema.SendDatabaseOrder(ctx, tx, order); err != nil {
				return err
			}
			return r.undisturbed(order)
		})
		done()
		// An order to add needs every configured node, which a conflict may have excluded.
		if err == nil || asError(err).Code != mtm.CodeSerialization || try == orderTries || order.Verb == schema.AddDatabase {
			return err
		}
	}
}

// subject is what the home knows of a database that a command names.
type subject struct {
	Name                      string // cut to length
	Exists, Home, Template    bool
	ID                        mtm.DatabaseID // 0: it is not replicated, or is the home
	Owned, MayCreate, Reached bool           // by the command's role; the Limit
}

func look(ctx context.Context, conn *pgx.Conn, name, role string) (subject, error) {
	rows, _ := conn.Query(ctx, `SELECT n::text, d.oid IS NOT NULL, n = current_database(), coalesce(d.datistemplate, false), coalesce(r.id, 0),
			coalesce(pg_has_role(c.oid, d.datdba, 'USAGE'), false), coalesce(c.rolsuper OR c.rolcreatedb, false), (SELECT count(*) >= $3 FROM mtm.databases)
		FROM CAST($1::text AS name) n LEFT JOIN pg_database d ON d.datname = n LEFT JOIN mtm.databases r ON r.datoid = d.oid
			LEFT JOIN pg_roles c ON c.rolname = $2::text`, name, role, Limit)
	return pgx.CollectExactlyOneRow(rows, pgx.RowToStructByPos[subject])
}

var (
	errUnreadable = &mtm.Error{
		Code: mtm.CodeNotSupported, Msg: "the names and options of a database cannot be written with escapes here", Hint: "Write them plainly, or in double quotes.",
	}
	errLimit = &mtm.Error{
		Code: "54000", Msg: fmt.Sprintf("a cluster replicates at most %d databases beside its main database", Limit),
		Hint: "Drop one, or keep this one on its node with mtmctl databases exclude.",
	}
)

func failure(code, format, name string) *mtm.Error {
	return &mtm.Error{Code: code, Msg: fmt.Sprintf(format, quoted(name))}
}

// orderFor makes PostgreSQL's own checks. The order is nil if the command is about this node alone.
func (r *Registry) orderFor(ctx context.Context, conn *pgx.Conn, c api.DatabaseCommand) (*schema.DatabaseOrder, error) {
	if c.Unreadable {
		return nil, errUnreadable
	}
	s, err := look(ctx, conn, c.Name, c.Role)
	switch {
	case err != nil:
		return nil, err
	case c.Verb == statement.CreateDatabase:
		return r.orderToCreate(ctx, conn, c, s)
	case s.Exists && s.Name == defaultTemplate && r.cfg.Settings.Current().AllDatabases():
		return nil, errKeepTemplate
	case s.Exists && !s.Home && s.ID == 0:
		return nil, nil
	case c.Refusal != nil:
		return nil, c.Refusal
	case !s.Exists && c.IfExists: // PostgreSQL must not be asked: by then it may exist
		return nil, failure(mtm.CodeSuccess, "database %s does not exist, skipping", s.Name)
	case !s.Exists:
		return nil, failure("3D000", "database %s does not exist", s.Name)
	case !s.Owned:
		return nil, &mtm.Error{Code: "42501", Msg: "must be owner of database " + s.Name}
	case c.Verb == statement.DropDatabase && s.Name == c.Current:
		return nil, &mtm.Error{Code: "55006", Msg: "cannot drop the currently open database"}
	case c.Verb == statement.RenameDatabase && s.Name == c.Current:
		return nil, &mtm.Error{Code: mtm.CodeNotSupported, Msg: "current database cannot be renamed"}
	case s.Home:
		return nil, failure("55006", "database %s is the cluster's main database, and cannot be dropped, renamed or closed to connections", s.Name)
	case c.Verb == statement.CloseDatabase:
		return nil, failure("55006", "database %s is replicated, and cannot be closed to connections", s.Name)
	case c.Verb == statement.DropDatabase && s.Template:
		return nil, &mtm.Error{Code: "42809", Msg: "cannot drop a template database"}
	case c.Verb == statement.DropDatabase:
		return &schema.DatabaseOrder{Verb: schema.DropDatabase, ID: s.ID, Role: c.Role, Force: c.Force}, nil
	case !s.MayCreate:
		return nil, &mtm.Error{Code: "42501", Msg: "permission denied to rename database"}
	}
	to, err := look(ctx, conn, c.NewName, c.Role)
	if err = cmp.Or(err, r.checkName(to)); err != nil {
		return nil, err
	}
	return &schema.DatabaseOrder{Verb: schema.RenameDatabase, ID: s.ID, Name: to.Name, Role: c.Role}, nil
}

// checkName refuses a name that a replicated database cannot get.
func (r *Registry) checkName(s subject) error {
	switch _, _, reserved := hidden.Parse(s.Name); {
	case s.Exists:
		return failure("42P04", "database %s already exists", s.Name)
	case reserved:
		return failure("42939", "database name %s is reserved", s.Name)
	case r.cfg.Settings.Excluded(s.Name):
		return failure("42939", "database name %s is excluded from replication", s.Name)
	}
	return nil
}

func (r *Registry) orderToCreate(ctx context.Context, conn *pgx.Conn, c api.DatabaseCommand, s subject) (*schema.DatabaseOrder, error) {
	settings, err := schema.ReadSettings(ctx, conn) // not from the cache, which may be older
	replicated := settings.AllDatabases() || c.Restores != 0 && slices.Contains(settings.DroppedDatabases(), s.Name)
	if err != nil || !replicated || s.Name == defaultTemplate || slices.Contains(settings.LocalDatabases(), s.Name) {
		return nil, err
	}
	template, err := look(ctx, conn, cmp.Or(c.Template, "template1"), c.Role)
	switch {
	case err != nil:
		return nil, err
	case c.Refusal != nil:
		return nil, c.Refusal
	case !s.MayCreate:
		return nil, &mtm.Error{Code: "42501", Msg: "permission denied to create database"}
	case c.OID: // on a node that is away, another database may have it
		return nil, &mtm.Error{Code: mtm.CodeNotSupported, Msg: "a replicated database has an OID of its own on each node", Hint: "Leave out the option OID."}
	case !template.Exists:
		return nil, failure("3D000", "template database %s does not exist", template.Name)
	case !template.Template && !template.Owned:
		return nil, failure("42501", "permission denied to copy database %s", template.Name)
	case template.Home:
		return nil, failure("55006", "source database %s is the cluster's main database, and cannot be a template", template.Name)
	case template.ID != 0 && template.Name == c.Current:
		return nil, failure("55006", "source database %s is replicated, and cannot be copied from one of its own sessions", template.Name)
	case template.ID == 0 && !slices.Contains([]string{"template0", "template1"}, template.Name): // a node that is away may lack any other
		return nil, &mtm.Error{Code: mtm.CodeNotSupported, Msg: "template " + quoted(template.Name) + " is not replicated", Hint: "Replicate it with mtmctl databases add."}
	}
	if err := r.checkName(s); err != nil {
		return nil, err
	}
	if s.Reached {
		return nil, errLimit
	}
	order := &schema.DatabaseOrder{Verb: schema.CreateDatabase, ID: newID(), Name: s.Name, Role: c.Role, Options: c.Options, TemplateID: template.ID}
	if template.ID == 0 {
		order.Template = template.Name
	}
	return order, nil
}

// newID is a positive bigint. No list of those that were used is needed.
func newID() mtm.DatabaseID { return mtm.DatabaseID(1 + rand.Int64N(math.MaxInt64)) }
