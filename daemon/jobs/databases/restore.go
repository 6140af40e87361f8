package databases

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
	"mtm/internal/pg/hidden"
	"mtm/internal/text/anybytes"
	"mtm/sql/gateway/api"
	"mtm/sql/schema"
	"mtm/sql/statement"
)

// A dump replaces all of a server, also what the cluster cannot do without: the home, template1 and mtm's roles. This file gives its
// statements their effect on all nodes, and keeps those.

const (
	defaultTemplate = "template1"
	codeWarning     = "01000"
)

var (
	errTablespace = &mtm.Error{
		Code: mtm.CodeNotSupported, Msg: "a restore cannot create or drop a tablespace on all nodes",
		Hint: "Create it on each node beforehand, or take the dump with --no-tablespaces.",
	}
	errInTemplate = &mtm.Error{
		Code: mtm.CodeNotSupported, Msg: "objects cannot be restored into template1, which is not replicated",
		Hint: "Put them into another database, and name that as the TEMPLATE of new ones.",
	}
	errKeepTemplate = &mtm.Error{
		Code: "55006", Msg: "template1 cannot be dropped, renamed or closed through a gateway",
		Detail: "Each node makes new databases from its own.", Hint: "Change it alike on each node, on a direct connection.",
	}
)

// OwnsRole reports whether mtm depends on the role of that name.
func (r *Registry) OwnsRole(name string) bool {
	return name == schema.AdminRole || name == schema.DirectRole || name == r.role()
}

// restore is one statement of a dump. Its methods give an error with SQLSTATE 00000 or 01000 for a notice or a warning.
type restore struct {
	*Registry
	api.DatabaseCommand
	conn      *pgx.Conn // in the home
	settings  schema.Settings
	superuser bool // the client's role
}

func (r *Registry) restore(ctx context.Context, conn *pgx.Conn, c api.DatabaseCommand) (taken bool, err error) {
	s := restore{Registry: r, DatabaseCommand: c, conn: conn}
	if s.settings, err = schema.ReadSettings(ctx, conn); err != nil {
		return true, err
	}
	if err := conn.QueryRow(ctx, `SELECT rolsuper FROM pg_roles WHERE rolname = $1::text`, c.Role).Scan(&s.superuser); err != nil {
		return true, fmt.Errorf("look up role %q: %w", c.Role, err)
	}
	switch c.Restores {
	case statement.StepRole, statement.StepRoleDetail:
		return s.changeRole(ctx)
	case statement.StepTablespace:
		if status := r.cfg.Core.Status(); status == nil || len(status.Generation.Configured.IDs()) > 1 {
			return true, errTablespace
		}
	case statement.StepDefine, statement.StepCopy:
		if c.Current == defaultTemplate {
			return true, errInTemplate
		}
	case statement.StepDatabase, statement.StepOwner, statement.StepNoTemplate:
		return s.inAnyTablespace(ctx)
	}
	return false, nil
}

func (s restore) changeRole(ctx context.Context) (taken bool, _ error) {
	switch {
	case !s.superuser:
		return false, nil
	case s.OwnsRole(s.Name):
		return true, failure(mtm.CodeSuccess, "mtm needs role %s, which keeps its attributes and its password, skipping", s.Name)
	case s.Relayed:
		return true, s.inHome(ctx, s.Text)
	}
	return false, nil
}

// tablespaceOption is the last option of a dump's CREATE DATABASE.
var tablespaceOption = regexp.MustCompile(` TABLESPACE = (\w+|("[^"]*")+)$`)

// inAnyTablespace is changeDatabase, but a node that lacks a tablespace does not end the restore, which may have dropped the database.
func (s restore) inAnyTablespace(ctx context.Context) (taken bool, _ error) {
	taken, missing := s.changeDatabase(ctx)
	if missing == nil || asError(missing).Code != "42704" || !tablespaceOption.MatchString(s.Options) {
		return taken, missing
	}
	s.Options = tablespaceOption.ReplaceAllString(s.Options, "")
	if taken, err := s.changeDatabase(ctx); err != nil {
		return taken, err
	}
	e := failure(codeWarning, "database %s is restored into the default tablespace", s.Name)
	e.Detail, e.Hint = asError(missing).Msg, "Create the tablespace on each node, and run ALTER DATABASE ... SET TABLESPACE on each."
	return true, e
}

func (s restore) changeDatabase(ctx context.Context) (taken bool, _ error) {
	if s.Unreadable {
		return true, errUnreadable
	}
	db, err := look(ctx, s.conn, s.Name, s.Role)
	switch {
	case err != nil:
		return true, err
	case s.Verb == statement.RenameDatabase, s.Verb == statement.CloseDatabase:
	case db.Home && db.Owned && s.Verb == statement.DropDatabase:
		return true, s.emptyHome(ctx, db)
	case db.Home && s.Verb == statement.CreateDatabase:
		return true, s.reuseHome(ctx, db)
	case db.Name == defaultTemplate && db.Owned:
		return true, failure(mtm.CodeSuccess, "each node keeps its database %s, skipping", db.Name)
	case s.Restores == statement.StepDatabase && !s.settings.AllDatabases():
		return s.keepReplicated(ctx, db)
	case s.Restores == statement.StepDatabase:
	case !db.Home && db.ID == 0:
		return false, nil
	case s.Restores == statement.StepOwner:
		return true, s.inHome(ctx, s.Text)
	default:
		return true, s.inHome(ctx, "ALTER DATABASE "+ident(db.Name)+" IS_TEMPLATE false")
	}
	return s.order(ctx, s.conn, s.DatabaseCommand)
}

// keepReplicated creates or drops a database where new ones are local. One that a restore has dropped on all nodes comes back on all.
func (s restore) keepReplicated(ctx context.Context, db subject) (taken bool, err error) {
	dropped := s.settings.DroppedDatabases()
	others := slices.DeleteFunc(append([]string{}, dropped...), func(name string) bool { return name == db.Name })
	note := func(names []string) error {
		value, _ := anybytes.Marshal(names[max(len(names)-Limit, 0):]) // strings cannot fail
		return s.cfg.Settings.Change(ctx, s.settings, schema.SettingDroppedDatabases, string(value))
	}
	if s.Verb == statement.DropDatabase && db.ID != 0 && db.Owned {
		if err := note(append(others, db.Name)); err != nil {
			return true, err
		}
	}
	switch taken, err = s.order(ctx, s.conn, s.DatabaseCommand); {
	case err != nil || s.Verb == statement.DropDatabase:
		return taken, err
	case taken:
		return true, note(others)
	case db.Exists || db.Name == defaultTemplate || s.cfg.Settings.Excluded(db.Name):
		return false, nil
	}
	e := failure(codeWarning, "database %s is not replicated, and is restored on this node only", db.Name)
	e.Hint = "Replicate it afterwards with mtmctl databases add."
	return false, e
}

// everywhere commits do on all nodes, and tries again after a conflict.
func (s restore) everywhere(ctx context.Context, do func(pgx.Tx) error) error {
	for try := 1; ; try++ {
		if err := s.cfg.Settings.Everywhere(ctx, do); err == nil || asError(err).Code != mtm.CodeSerialization || try == orderTries {
			return err
		}
	}
}

// inHome runs a statement about roles or a database's properties as if the client were connected to the home.
func (s restore) inHome(ctx context.Context, text string) error {
	return s.everywhere(ctx, func(tx pgx.Tx) error { return schema.ChangeShared(ctx, tx, s.Role, text) })
}

// emptyHome takes the place of DROP DATABASE.
func (s restore) emptyHome(ctx context.Context, home subject) error {
	switch {
	case s.Single && home.Name == s.Current: // a server's dump has dropped other databases by now, and must go on
		return &mtm.Error{Code: "55006", Msg: "cannot drop the currently open database", Hint: "Start the restore in another one, such as template1."}
	case home.Template:
		return &mtm.Error{Code: "42809", Msg: "cannot drop a template database"}
	case !home.MayCreate:
		e := failure("42501", "permission denied to empty database %s: this role could not create it again", home.Name)
		e.Hint = "Restore as a superuser, or as an owner with CREATEDB."
		return e
	}
	err := s.everywhere(ctx, func(tx pgx.Tx) error { return schema.EmptyHome(ctx, tx, s.Role) })
	for err == nil {
		var left bool
		if err = s.conn.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_largeobject_metadata)`).Scan(&left); !left {
			break
		}
		err = s.everywhere(ctx, func(tx pgx.Tx) error { return schema.UnlinkLargeObjects(ctx, tx) })
	}
	if err != nil {
		e := *asError(err)
		e.Msg = fmt.Sprintf("could not empty database %s, the cluster's main database: %s", quoted(home.Name), e.Msg)
		return &e
	}
	s.cfg.Log.Info("a restore has emptied the main database", "database", home.Name, "role", s.Role)
	return failure(mtm.CodeSuccess, "database %s is the cluster's main database, and was emptied instead", home.Name)
}

// localeSQL describes what the database $1 cannot change.
const localeSQL = `SELECT concat_ws(' ', pg_encoding_to_char(encoding), datcollate, datctype, datlocprovider,
	j ->> 'datlocale', j ->> 'daticulocale', j ->> 'daticurules') FROM pg_database d, to_jsonb(d) j WHERE datname = $1`

// reuseHome takes the place of CREATE DATABASE. A hidden database on this node shows what the options mean.
func (s restore) reuseHome(ctx context.Context, home subject) error {
	if empty, err := schema.HomeIsEmpty(ctx, s.conn); err != nil || !empty || s.Template != "template0" {
		return cmp.Or[error](err, failure("42P04", "database %s already exists", home.Name))
	}
	id := newID()
	defer s.doors.close(&closure{order: id})()
	sample := hidden.Database(hidden.New, id)
	defer func() {
		if hidden.Drop(ctx, s.conn, sample) != nil {
			s.dirty.Store(true)
		}
	}()
	a := arrangement{Registry: s.Registry, conn: s.conn, order: &schema.DatabaseOrder{Role: s.Role, Options: s.Options}}
	if err := a.createAs(ctx, sample, s.Template); err != nil {
		return err
	}
	var has, wants string
	if err := cmp.Or(s.conn.QueryRow(ctx, localeSQL, home.Name).Scan(&has), s.conn.QueryRow(ctx, localeSQL, sample).Scan(&wants)); err != nil || has == wants {
		return err
	}
	e := failure(codeWarning, "database %s is the cluster's main database, and keeps its encoding and locale", home.Name)
	e.Detail, e.Hint = fmt.Sprintf("It has %s; the dump has %s.", has, wants), "If that matters, restore this database under another name."
	return e
}
