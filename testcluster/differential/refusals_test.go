package differential

import (
	"os"
	"regexp"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"
)

// refusal is an error that the cluster may give where PostgreSQL gives none.
type refusal struct {
	code    string
	message string // a pattern for the error's message
	sql     string // a pattern for the transaction; groups named "one" and "same" must be equal
	cites   string // the words of docs/differences.md that allow it
}

// changesCode matches the generated DDL that does more than make or change tables. A DROP, or a new type of a column, may drop a constraint.
const changesCode = `(\b(CREATE|ALTER) (OR REPLACE |TEMP |MATERIALIZED )?(VIEW|FUNCTION|PROCEDURE|DOMAIN|POLICY|RULE|EXTENSION|EVENT TRIGGER|DEFAULT PRIVILEGES)\b` +
	`|\bDROP |ALTER (\S+|"[^"]*"+) (SET DATA )?TYPE |DETACH PARTITION)`

// refusals is the complete list. Its patterns are narrow, so that it excuses no more than the manual does.
var refusals = []refusal{
	{"0A000", `^cannot PREPARE a transaction that has`, `SERIALIZABLE`, "a `SERIALIZABLE` transaction that also uses temporary objects"},
	{"0A000", `needs isolation level READ COMMITTED`, `REPEATABLE READ|SERIALIZABLE`, "needs isolation level READ COMMITTED"},
	{"0A000", `^a direct change of system catalog pg_enum`, `UPDATE pg_enum`, "on a system catalog"},
	{"0A000", `cannot depend on temporary`, ``, "or domain use a temporary object"},
	{"0A000", `blocks logical decoding`, `\by\d+`, "a composite type made, altered or locked"},
	{
		"0A000", `^the query of a cursor WITH HOLD may run`, `(?s)` + changesCode + `.*WITH HOLD|WITH HOLD.*` + changesCode,
		"has defined or dropped other objects than tables",
	},
	{"0A000", `^the query of a cursor WITH HOLD may change large`, `(?s)\bCREATE (OR REPLACE )?(FUNCTION|PROCEDURE) .*WITH HOLD`, "its transaction has defined code that may"},
	{"0A000", `was created or changed cannot be replicated`, `(?s)\bDO .*REASSIGN OWNED BY (?P<one>\w+) TO (?P<same>\w+)`, "both by and to one role in one function or `DO`"},
	{"0A000", `^a transaction cannot both change large objects`, `(DROP|REASSIGN) OWNED`, "changes large objects, and runs `DROP ROLE`"},
	{"0A000", `depends on OIDs`, `PARTITION BY HASH \(c1\)`, "depends on OIDs"},
	{"42704", `^unrecognized configuration parameter "app.tenant"`, `fixture.setting\('tenant'\)`, "computes the name of a custom setting"},
	{"22P02", `^invalid input syntax for type integer: ""`, `fixture.setting\('tenant'\)`, "computes the name of a custom setting"},
	{"42501", `^permission denied to enable a trigger or rule`, `ENABLE (ALWAYS|REPLICA)`, "`ENABLE REPLICA` for a trigger or rule, as a role that is not a superuser"},
	{"42P10", `^cannot (update|delete from) table`, `\bDO |\bCREATE (OR REPLACE )?(FUNCTION|PROCEDURE) `, "in a function or `DO` that has just created, altered"},
	{"42P01", `^relation ".*" does not exist`, `\(LIKE \S+ INCLUDING`, "(LIKE temporary INCLUDING …)"},
}

func (r refusal) covers(sql string) bool {
	pattern := regexp.MustCompile(r.sql)
	found := pattern.FindStringSubmatch(sql)
	one, same := pattern.SubexpIndex("one"), pattern.SubexpIndex("same")
	return found != nil && (one < 0 || found[one] == found[same])
}

func findRefusal(err *pgconn.PgError, txn transaction) (refusal, bool) {
	for _, r := range refusals {
		if r.code == err.Code && regexp.MustCompile(r.message).MatchString(err.Message) && r.covers(txn.unspelt()) {
			return r, true
		}
	}
	return refusal{}, false
}

func TestRefusalsAreDocumented(t *testing.T) {
	t.Parallel()
	manual, err := os.ReadFile("../../docs/differences.md")
	require.NoError(t, err)
	for _, r := range refusals {
		if !regexp.MustCompile(regexp.QuoteMeta(r.cites) + ".*" + r.code + "|" + r.code + ".*" + regexp.QuoteMeta(r.cites)).Match(manual) {
			t.Errorf("no row of docs/differences.md has both %q and %s: if that limit is gone, remove its refusal here", r.cites, r.code)
		}
	}
}
