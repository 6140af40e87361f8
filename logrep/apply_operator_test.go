package logrep_test

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// A role that may create objects in an operator's schema adds a closer match for the types of a superuser's key.
func TestNoOtherOperatorStandsInForThatOfAKey(t *testing.T) {
	p := newPair(t, `CREATE EXTENSION citext; CREATE DOMAIN email AS citext;
		CREATE TABLE parent (e email PRIMARY KEY); CREATE TABLE child (id int PRIMARY KEY, e email REFERENCES parent);
		CREATE CAST (xml AS citext) WITHOUT FUNCTION AS IMPLICIT;
		CREATE TABLE coerced (k xml NOT NULL, v int); CREATE UNIQUE INDEX k ON coerced (k citext_ops); ALTER TABLE coerced REPLICA IDENTITY USING INDEX k;
		CREATE FUNCTION planted(email, citext) RETURNS bool LANGUAGE plpgsql AS 'BEGIN RAISE ''ran as %'', current_user; END';
		CREATE FUNCTION planted(xml, xml) RETURNS bool LANGUAGE plpgsql AS 'BEGIN RAISE ''ran as %'', current_user; END';
		CREATE OPERATOR = (LEFTARG = email, RIGHTARG = citext, FUNCTION = planted);
		CREATE OPERATOR = (LEFTARG = xml, RIGHTARG = xml, FUNCTION = planted)`)
	p.Commit("INSERT INTO parent SELECT 'e' || g FROM generate_series(1, 100) g", "INSERT INTO coerced VALUES ('a', 1)")
	p.Commit("INSERT INTO child VALUES (0, 'E1')")
	p.Commit("INSERT INTO child SELECT g, 'e' || g FROM generate_series(1, 100) g")
	p.Commit("UPDATE child SET e = 'e2' WHERE id = 0", "UPDATE coerced SET v = 2")
	require.Equal(t, 202, p.Same("parent", "child", "coerced"))
}
