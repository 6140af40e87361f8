package plan

import (
	"regexp"
	"strings"

	"mtm"
)

// PostgreSQL quotes a row in the DETAIL of a constraint's error only for a role that may read the row. Another node applies rows as the table's
// owner, so the gateway repeats that check for the client.

var (
	// rowDetail matches how another node's error introduces PostgreSQL's DETAIL. The groups are the schema and the table, if it names one.
	rowDetail = regexp.MustCompile(`node \d+(?:, table "((?:[^"]|"")+)"\."((?:[^"]|"")+)")?: `)

	mayRead = Declare("may_read", Qualify(`SELECT pg_catalog.has_table_privilege(c.oid, 'SELECT') AND NOT pg_catalog.row_security_active(c.oid) `+
		`FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace `+
		`WHERE n.nspname = $1::pg_catalog.name AND c.relname = $2::pg_catalog.name`))
)

// WithoutRows returns the error e of a commit without the rows that it quotes. If it quotes any, the steps begin a transaction and answer "t" if
// the session's role may read all of their table. Rows of an unknown table have no steps.
func WithoutRows(e *mtm.Error) (*mtm.Error, []Step) {
	if e == nil || !strings.Contains(e.Error(), "(SQLSTATE 23") { // an integrity constraint's error, or one that reports it
		return e, nil
	}
	at := rowDetail.FindStringSubmatchIndex(e.Detail)
	if at == nil {
		return e, nil
	}
	name := func(group int) string { return strings.ReplaceAll(e.Detail[at[2*group]:at[2*group+1]], `""`, `"`) }
	bare := *e
	bare.Detail = strings.TrimSuffix(e.Detail[:at[1]], ": ")
	if at[2] < 0 {
		return &bare, nil
	}
	return &bare, []Step{beginPlain, mayRead.With(name(1), name(2))}
}

// MaySetRole reports whether the block may have run as another role than the session's, as after SET LOCAL ROLE.
func (b *Block) MaySetRole() bool { return b.saw(tagSet) }
