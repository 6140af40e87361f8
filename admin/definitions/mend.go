package definitions

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"mtm/internal/pg/blocking"
)

// maxRepeats bounds how often one fact is made, in case later statements keep undoing it.
const maxRepeats = 3

var errHeldTooLong = fmt.Errorf("it would block clients for more than %v", blocking.HoldLimit)

// Mend makes the objects what want says, in one transaction that is not replicated, or changes nothing. Only plain indexes of large tables
// are built afterwards, concurrently. committing is called before the commit, and its result after it. conn must be a superuser's, and is of no further use.
func Mend(ctx context.Context, conn *pgx.Conn, want Description, committing func() (ended func())) error {
	var m *mender
	err := blocking.Try(ctx, conn.PgConn(), func() error {
		m = &mender{conn: conn, want: want, made: map[factKey]int{}}
		return m.inTransaction(ctx, committing)
	})
	if err != nil {
		return err
	}
	return m.buildConcurrently(ctx, committing)
}

// mender is one attempt.
type mender struct {
	conn  *pgx.Conn
	want  Description
	made  map[factKey]int // how often a change has succeeded
	later []Fact          // indexes to build concurrently
}

func (m *mender) inTransaction(ctx context.Context, committing func() func()) error {
	limited, cancel := context.WithTimeoutCause(ctx, blocking.HoldLimit, errHeldTooLong)
	defer cancel()
	_, err := m.conn.Exec(limited, "BEGIN")
	for more := true; more && err == nil; {
		more, err = m.advance(limited)
	}
	if err != nil {
		return cmp.Or(context.Cause(limited), err)
	}
	defer committing()()
	_, err = m.conn.Exec(ctx, "COMMIT")
	return err
}

// advance makes the changes of the first rank in which one succeeds. They may bring about or undo others, so it reads the facts each time.
// A change that fails is tried again after the others, which orders objects of one kind by their dependencies.
func (m *mender) advance(ctx context.Context) (more bool, _ error) {
	have, err := Read(ctx, m.conn, m.want.Objects)
	if err != nil {
		return false, err
	}
	var failed, impossible error
	changes := slices.DeleteFunc(Changes(have, m.want), m.isSettled)
	for i, c := range changes {
		f := c.Fact()
		if more && c.order() != changes[i-1].order() {
			break
		}
		if !c.IsPossible() || m.made[f.key()] == maxRepeats {
			impossible = cmp.Or(impossible, fmt.Errorf("%s: no safe statement changes its %s", f.Object, f.Facet))
			continue
		}
		switch err := m.change(ctx, c); {
		case err == nil:
			m.made[f.key()], more = m.made[f.key()]+1, true
		case blocking.IsRefused(err) || m.conn.IsClosed():
			return false, err
		default:
			failed = cmp.Or(failed, fmt.Errorf("%s: %w", f.Object, err))
		}
	}
	if more {
		return true, nil
	}
	return false, cmp.Or(failed, impossible)
}

// isSettled reports whether c needs no further statement in the transaction, although the facts differ.
func (m *mender) isSettled(c Change) bool {
	f := c.Fact()
	return c.Have != nil && c.Want != nil && f.isPrinted() && m.made[f.key()] > 0 ||
		c.Have == nil && slices.ContainsFunc(m.later, func(index Fact) bool { return index.Object == f.Object || index.Object == f.PartOf })
}

// change drops an object only if it cannot be replaced.
func (m *mender) change(ctx context.Context, c Change) error {
	if c.Want == nil {
		return m.try(ctx, statement{c.Have.Role, c.Have.Unmake})
	}
	var steps []statement
	later, err := m.isLargeIndex(ctx, *c.Want)
	if err != nil {
		return err
	}
	if !later {
		steps = []statement{{c.Want.Role, c.Want.Make}}
		if err = m.try(ctx, steps...); err == nil || blocking.IsRefused(err) {
			return err
		}
	}
	if c.Have != nil && c.Have.Unmake != "" {
		err = m.try(ctx, slices.Insert(steps, 0, statement{c.Have.Role, c.Have.Unmake})...)
	}
	if later && err == nil {
		m.later = append(m.later, *c.Want)
	}
	return err
}

// statement is run with the rights of role, or of the session if that is empty.
type statement struct{ role, sql string }

// try runs all statements or none. mtm.run_all resets the session's settings.
func (m *mender) try(ctx context.Context, steps ...statement) error {
	_, err := m.conn.Exec(ctx, "SAVEPOINT change")
	for _, s := range steps {
		if err == nil {
			_, err = m.conn.Exec(ctx, "SELECT mtm.run_all(CASE $1 WHEN '' THEN 0 ELSE quote_ident($1)::regrole::oid END, ARRAY[$2::text]) IS NULL", s.role, s.sql)
		}
		if err == nil {
			err = configure(ctx, m.conn)
		}
	}
	end := "RELEASE change"
	if err != nil {
		end = "ROLLBACK TO change; RELEASE change"
	}
	_, ending := m.conn.Exec(ctx, end)
	return cmp.Or(err, ending)
}

// isLargeIndex reports whether f is an index of a large table that a superuser may build: CONCURRENTLY cannot run with another role's rights.
func (m *mender) isLargeIndex(ctx context.Context, f Fact) (large bool, err error) {
	table, ofTable := strings.CutPrefix(f.PartOf, "table ")
	if ofTable && f.IsDefinition() && f.Role == "" && strings.HasPrefix(f.Object, "index ") {
		err = m.conn.QueryRow(ctx, "SELECT coalesce(pg_relation_size(to_regclass($1)) > $2, false)", table, blocking.SmallTable).Scan(&large)
	}
	return large, err
}

// buildConcurrently leaves the further facts of the indexes to the next Mend.
func (m *mender) buildConcurrently(ctx context.Context, committing func() func()) error {
	for _, f := range m.later {
		if _, err := m.conn.Exec(ctx, "SET lock_timeout = 0"); err != nil { // it waits for transactions, and blocks none
			return err
		}
		_, err := m.conn.Exec(ctx, strings.Replace(f.Make, " INDEX ", " INDEX CONCURRENTLY ", 1))
		if err != nil { // an invalid index still refuses duplicates
			_, _ = m.conn.Exec(ctx, "DROP INDEX CONCURRENTLY IF EXISTS "+strings.TrimPrefix(f.Object, "index "))
		}
		if committing()(); err != nil {
			return fmt.Errorf("%s: %w", f.Object, err)
		}
	}
	return nil
}
