package ddltext

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRunningStatement(t *testing.T) {
	const atomic = "CREATE FUNCTION f() RETURNS int BEGIN ATOMIC SELECT CASE WHEN true THEN 1 END; SELECT 2; END"
	const rule = "CREATE RULE r AS ON INSERT TO t DO (NOTIFY a; NOTIFY b)"
	text := "INSERT INTO t VALUES (';'); CREATE ROLE r; GRANT r TO s; " + atomic + "; /* ; */ " + rule + ";; COMMENT ON ROLE r IS ''; " +
		"GRANT ALL ON DATABASE d TO r; GRANT ALL ON database TO r; CREATE USER MAPPING FOR r SERVER s; SELECT 1 INTO x; SET a.b = 1"
	running := func(d Message) string {
		content, err := json.Marshal(d)
		require.NoError(t, err)
		require.NoError(t, json.Unmarshal(RunningStatement(content), &d))
		return d.Text
	}
	for i, want := range []string{atomic, rule, "GRANT ALL ON database TO r", "CREATE USER MAPPING FOR r SERVER s", "SELECT 1 INTO x", atomic} {
		require.Equal(t, want, running(Message{Text: text, Nth: i + 1}))
	}
	require.Equal(t, atomic, running(Message{Text: text, Nth: 4, CountsAll: true}))
	require.Equal(t, text, running(Message{Text: text}))
	require.Equal(t, `COMMENT ON TABLE t IS 'a\';b'`, running(Message{
		Text: `SELECT 1; COMMENT ON TABLE t IS 'a\';b'`, Nth: 1, Settings: map[string]string{"standard_conforming_strings": "off"}}))
}

func TestEditsOfReplayedText(t *testing.T) {
	dated := &Report{Parts: []DefinitionPart{{Shape: "on public.due_today", Printed: "'2001-02-28'::date"}, {Printed: "'now'::text"}}}
	validated := &Report{Validated: []json.RawMessage{nil}}
	for _, c := range []struct {
		report   *Report
		emptied  bool
		in, want string
	}{
		{dated, false, "CREATE TABLE t (a date DEFAULT 'Tomorrow', b text DEFAULT 'now', c time DEFAULT 'now'::time)",
			"CREATE TABLE t (a date DEFAULT '2001-03-01', b text DEFAULT 'now', c time DEFAULT '2001-02-28 10:00:00+01'::time)"},
		{dated, false, `CREATE TABLE t (a date DEFAULT U&'\0074oday')`, "CREATE TABLE t (a date DEFAULT '2001-02-28')"},
		{nil, true, `ALTER TABLE t ADD a int DEFAULT U&"pg_tem\0070".g()`, "ALTER TABLE t ADD a int DEFAULT NULL"},
		{dated, false, "CREATE FUNCTION f() RETURNS date AS 'SELECT today()'", ""},
		{nil, false, "COMMENT ON TABLE t IS 'today'", ""},
		{nil, false, "ALTER ROLE r PASSWORD 'today' VALID UNTIL 'yesterday'", "ALTER ROLE r PASSWORD 'today' VALID UNTIL '2001-02-27'"},
		{nil, true, "ALTER TABLE t ALTER a TYPE int USING f(a, b) + 1, ADD type int DEFAULT pg_temp.g(1, (2)), ADD EXCLUDE USING gist (type WITH =);",
			"ALTER TABLE t ALTER a TYPE int USING  NULL, ADD type int DEFAULT NULL, ADD EXCLUDE USING gist (type WITH =);"},
		{validated, false, "ALTER TABLE t ADD CHECK (a IN (1, 2)), ADD CONSTRAINT c CHECK (b) NOT VALID, ADD d int CHECK (d > 0) -- x",
			"ALTER TABLE t ADD CHECK (a IN (1, 2)) NOT VALID, ADD CONSTRAINT c CHECK (b) NOT VALID, ADD d int CHECK (d > 0) -- x"},
	} {
		if c.want == "" {
			c.want = c.in
		}
		s := ScanText(c.in, false)
		require.Equal(t, c.want, s.Edited(c.report.Edits(s, "2001-02-28 10:00:00+01", c.emptied)))
	}
}

func TestTextIsNotTakenForAMoment(t *testing.T) {
	kept := &Report{Parts: []DefinitionPart{{Printed: "'2001-02-28'::date"}, {Printed: `'{"a": "now", "b": 1}'::jsonb`}}}
	for text, report := range map[string]*Report{
		`CREATE TABLE t (d date DEFAULT '2001-02-28', j jsonb DEFAULT $j${"b":1,"a":"now"}$j$)`: kept,
		`CREATE TABLE t (d date DEFAULT '1999-01-01', n int DEFAULT nextval('today'))`:          {Parts: []DefinitionPart{{Printed: "'1999-01-01'::date"}}},
		`CREATE SERVER s FOREIGN DATA WRAPPER w OPTIONS (date 'today')`:                         {},
	} {
		require.Empty(t, report.Edits(ScanText(text, false), "2001-02-28 10:00:00+01", false), text)
	}
}

func TestManyConstantsAreLookedUpAtOnce(t *testing.T) {
	allocations := func(n int) float64 {
		text := "ALTER TABLE t ADD CHECK (d > '2001-02-28' AND a IN (" + strings.Repeat("'x', ", n) + strings.Repeat("'now', ", n) + "'today'))"
		report := &Report{Parts: []DefinitionPart{{Printed: strings.TrimSuffix(text, ", 'today'))"), Shape: "option=today"}}}
		return testing.AllocsPerRun(1, func() { require.Empty(t, report.Edits(ScanText(text, false), "2001-02-28 10:00:00+01", false)) })
	}
	require.Less(t, allocations(200), 5*allocations(50))
}

func TestLocksOfAStatement(t *testing.T) {
	for text, want := range map[string]string{
		"/* a */ GRANT SELECT ON/**/ALL TABLES IN SCHEMA\"s\" TO r": lockMany,
		"GRANT ALL ON SCHEMA s TO r":                                lockOne,
		"GRANT a /* on */ TO b":                                     lockOne + "; " + lockRoles,
		"DROP -- a\nOWNED BY r":                                     lockMany + "; " + lockRoles,
	} {
		require.Equal(t, want, (&Message{Text: text}).Locks(), text)
	}
}
