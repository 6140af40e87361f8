package statement_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/sql/statement"
)

func shownLocks(st *statement.Statement) string {
	if st.Locks == nil {
		return ""
	}
	var shown []string
	for _, l := range st.Locks.Tables {
		shown = append(shown, strings.TrimSpace(fmt.Sprintf("%s %s %s %s", l.Name, l.Reach, l.Mode.SQL(), l.Privileges)))
	}
	if st.Locks.NoWait {
		shown = append(shown, "nowait")
	}
	return strings.Join(shown, "; ")
}

var tableLockCases = map[string]string{
	`LOCK t`: "t tree ACCESS EXCLUSIVE UPDATE,DELETE,TRUNCATE",
	`lock table only s . "A b", u * in share row exclusive mode nowait`: `s."A b" only SHARE ROW EXCLUSIVE UPDATE,DELETE,TRUNCATE; ` +
		"u tree SHARE ROW EXCLUSIVE UPDATE,DELETE,TRUNCATE; nowait",
	`LOCK t IN ROW EXCLUSIVE MODE`:        "",
	`LOCK t IN NO SUCH MODE`:              "",
	`TRUNCATE a, ONLY b RESTART IDENTITY`: "a tree ACCESS EXCLUSIVE TRUNCATE; b only ACCESS EXCLUSIVE TRUNCATE",
	`TRUNCATE db.s.t, U&"a", 1, select`:   "",

	`ALTER TABLE IF EXISTS t ADD c int`:                                "t tree ACCESS EXCLUSIVE",
	`ALTER TABLE t VALIDATE CONSTRAINT c, SET (a = 1, b = 2)`:          "t tree SHARE UPDATE EXCLUSIVE",
	`ALTER TABLE t ALTER COLUMN c SET STATISTICS 5, ALTER d SET (n=1)`: "t tree SHARE UPDATE EXCLUSIVE",
	`ALTER TABLE t VALIDATE CONSTRAINT c, ALTER c SET NOT NULL`:        "t tree ACCESS EXCLUSIVE",
	`ALTER TABLE ONLY t ENABLE ALWAYS TRIGGER g`:                       "t only SHARE ROW EXCLUSIVE",
	`ALTER TABLE t ADD CONSTRAINT k FOREIGN KEY (a, b) REFERENCES p`:   "t tree SHARE ROW EXCLUSIVE; p only SHARE ROW EXCLUSIVE REFERENCES",
	`ALTER TABLE p ATTACH PARTITION t DEFAULT`:                         "p only SHARE UPDATE EXCLUSIVE; t tree ACCESS EXCLUSIVE",
	`ALTER TABLE p DETACH PARTITION t CONCURRENTLY`:                    "p only ACCESS EXCLUSIVE; t tree ACCESS EXCLUSIVE",
	`ALTER TABLE ALL IN TABLESPACE a SET TABLESPACE b`:                 "",

	`CREATE TABLE t (id int PRIMARY KEY)`:                   "",
	`CREATE TABLE t (id int REFERENCES p (id))`:             "p only SHARE ROW EXCLUSIVE REFERENCES",
	`CREATE TABLE IF NOT EXISTS t (id int REFERENCES p)`:    "",
	`CREATE TABLE t PARTITION OF p DEFAULT`:                 "p only ACCESS EXCLUSIVE",
	`CREATE UNIQUE INDEX i ON ONLY t (a)`:                   "t only SHARE",
	`CREATE INDEX CONCURRENTLY ON t (a)`:                    "",
	`CREATE OR REPLACE TRIGGER g AFTER INSERT ON t EXECUTE`: "t tree SHARE ROW EXCLUSIVE TRIGGER",
	`CREATE RULE r AS ON INSERT TO t DO NOTHING`:            "t only ACCESS EXCLUSIVE",
	`DROP TABLE IF EXISTS a, b CASCADE`:                     "a tree ACCESS EXCLUSIVE; b tree ACCESS EXCLUSIVE",
	`DROP INDEX i`:                                          "i index ACCESS EXCLUSIVE",
	`DROP INDEX CONCURRENTLY i`:                             "",
	`DROP POLICY IF EXISTS p ON t`:                          "t only ACCESS EXCLUSIVE",
	`SELECT 'LOCK t'`:                                       "",
}

func TestTextShowsTableLocks(t *testing.T) {
	for text, want := range tableLockCases {
		stmts, ok := statement.Split(text)
		require.True(t, ok, text)
		require.Equal(t, want, shownLocks(stmts[0]), text)
	}
}

func TestCacheTellsLockedTablesApartByDigits(t *testing.T) {
	cache := statement.NewCache(1 << 20)
	for _, name := range []string{"t1", "t2"} {
		for _, verb := range []string{"LOCK ", "TRUNCATE "} {
			stmts, _ := cache.Split(verb + name)
			require.Equal(t, name, stmts[0].Locks.Tables[0].Name)
		}
	}
}

func TestSourceShowsLockTable(t *testing.T) {
	for source, want := range map[string]bool{
		"BEGIN LOCK TABLE t; END": true, "BEGIN lock s.t; END": true, "LOCK t IN SHARE MODE": true, "LOCK a, b": true,
		"EXECUTE format('LOCK %I', name)": true, "EXECUTE 'LOCK ' || name": true,
		"RAISE 'could not lock row'": false, "PERFORM pg_advisory_lock (1)": false, "-- we lock the row first": false, "UPDATE t SET lock = 1": false,
	} {
		require.Equal(t, want, statement.ReadCode(source).Effects&statement.LocksTable != 0, source)
	}
}

func FuzzTableLocks(f *testing.F) {
	for text := range tableLockCases {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		stmts, _ := statement.Split(text)
		for _, st := range stmts {
			if st.Locks == nil {
				continue
			}
			for _, l := range st.Locks.Tables {
				require.True(t, l.Mode.Valid() && l.Name != "" && l.Reach != "", "%+v", l)
			}
		}
	})
}
