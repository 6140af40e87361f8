package logrep_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/logrep/internal/ddltext"
	"mtm/logrep/internal/pgtest"
)

// A migration is DDL and a row in a table of versions. The worker must not plan its query for that table's facts in each one.
func TestLastingStatementsOutliveDDL(t *testing.T) {
	p := newPair(t, `DO $$ BEGIN CREATE ROLE weak; EXCEPTION WHEN duplicate_object THEN NULL; END $$; CREATE SCHEMA own AUTHORIZATION weak;
		GRANT USAGE ON SCHEMA mtm TO PUBLIC; SET LOCAL ROLE weak; CREATE TABLE own.seen (what text); CREATE TABLE own.versions (id int PRIMARY KEY);
		CREATE TABLE own.altered AS SELECT 1 AS v;
		CREATE FUNCTION own.on_facts(command text) RETURNS bool LANGUAGE plpgsql AS $$ DECLARE s record; BEGIN
			FOR s IN SELECT * FROM pg_prepared_statements WHERE statement ~ 'RI_FKey_check_ins' LOOP
				EXECUTE format(command, s.name, s.prepare_time); END LOOP; RETURN true; END $$`)
	w, version := newSoleWorker(p), 0
	migrate := func(command string) {
		version++
		steps := pgtest.DDL(ddltext.Message{SessionUser: "weak", Role: "weak",
			Text: fmt.Sprintf("ALTER TABLE own.altered ADD CHECK (own.on_facts(%s))", mtm.QuoteLiteral(command))})
		w.commit(append(steps, fmt.Sprintf("INSERT INTO own.versions VALUES (%d)", version))...)
	}
	const note = "INSERT INTO own.seen VALUES (%2$L)"
	for range 3 {
		migrate(note)
	}
	require.Equal(t, []string{"|2|1"}, p.B.Rows("SELECT count(*), count(DISTINCT what) FROM own.seen"), "it is prepared once, in the first")

	migrate("DEALLOCATE %1$I; PREPARE %1$I (text) AS INSERT INTO own.seen VALUES (current_user) RETURNING '{}'")
	migrate("DEALLOCATE %1$I")
	require.Equal(t, 2, p.number("SELECT count(*) FROM own.seen"), "the worker has run a user's statement")
	p.Same("own.versions")
}
