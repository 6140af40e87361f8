package matrix

// Statements that precede a sample in its session.
var (
	openBlock    = []string{"BEGIN", "DELETE FROM t WHERE id = 1"}
	hasSavepoint = []string{"BEGIN", "DELETE FROM t WHERE id = 1", "SAVEPOINT a", "DELETE FROM t"}
	hasPrepared  = []string{"BEGIN", "DELETE FROM t WHERE id = 1", "PREPARE TRANSACTION 'x'"}
	hasCursor    = []string{"DECLARE c CURSOR WITH HOLD FOR SELECT 1"}
	hasStatement = []string{"PREPARE x AS DELETE FROM t"}
	thenWrites   = []string{"DELETE FROM t"}
)

// commands are the samples that are no DDL.
var commands = []sample{
	{sql: "INSERT INTO t VALUES (3, 3)", needs: with(table)},
	{sql: "UPDATE t SET v = 7", needs: with(table)},
	{sql: "DELETE FROM t", needs: with(table)},
	{sql: "MERGE INTO t USING (VALUES (2), (3)) n (id) ON t.id = n.id WHEN MATCHED THEN DELETE WHEN NOT MATCHED THEN INSERT VALUES (n.id)", needs: with(table)},
	{sql: "TRUNCATE TABLE t", needs: with(table)},
	{sql: "COPY t FROM PROGRAM 'echo 3,3' (FORMAT csv)", needs: with(table), tag: "COPY FROM"},
	{sql: "COPY (DELETE FROM t RETURNING id) TO STDOUT", needs: with(table)},
	{sql: "SELECT count(*) FROM t", needs: with(table), invisible: true},
	{sql: "SELECT lo_from_bytea(77777, 'a')", undo: dropLargeObject},
	{sql: "SELECT pg_import_system_collations('s')", refused: always},
	{sql: "SELECT id FROM t FOR KEY SHARE", needs: with(table), tag: "SELECT FOR KEY SHARE", invisible: true},
	{sql: "SELECT id FROM t FOR SHARE", needs: with(table), tag: "SELECT FOR SHARE", invisible: true},
	{sql: "SELECT id FROM t FOR NO KEY UPDATE", needs: with(table), tag: "SELECT FOR NO KEY UPDATE", invisible: true},
	{sql: "SELECT id FROM t FOR UPDATE", needs: with(table), tag: "SELECT FOR UPDATE", invisible: true},
	{sql: "UPDATE pg_enum SET enumlabel = 'b' WHERE enumtypid = 'e'::regtype", needs: with(enum), refused: always},
	{sql: "CALL p()", needs: with(table, procedure)},
	{sql: "DO 'BEGIN DELETE FROM t; END'", needs: with(table)},
	{sql: "EXPLAIN ANALYZE DELETE FROM t", needs: with(table)},
	{sql: "EXPLAIN ANALYZE CREATE TABLE u AS TABLE t", needs: with(table), after: []string{"UPDATE u SET v = 7"}, refused: nested},
	{sql: "EXPLAIN ANALYZE CREATE UNLOGGED TABLE u (a) AS SELECT 1 WHERE false", refused: nested},
	{sql: "EXPLAIN ANALYZE CREATE MATERIALIZED VIEW m AS TABLE t", needs: with(table), refused: nested},
	{sql: "EXPLAIN ANALYZE CREATE TEMP TABLE u AS TABLE t", needs: with(table), refused: in(readOnly), local: always},
	{sql: "EXPLAIN ANALYZE REFRESH MATERIALIZED VIEW m", needs: with(table, matview), invisible: true},
	{sql: "LOCK TABLE t", needs: with(table), before: openBlock},

	{sql: "CLUSTER t USING t_pkey", needs: with(table), refused: in(readOnly)},
	{sql: "CLUSTER t USING i", needs: with(table, index, given("CLUSTER t USING t_pkey")), refused: in(readOnly)},
	{sql: "CLUSTER m USING mi", needs: with(table, matview), refused: in(readOnly)},
	{sql: "CLUSTER u USING u_pkey", needs: with(given("CREATE UNLOGGED TABLE u (id int PRIMARY KEY)")), refused: in(readOnly)},
	{sql: "CLUSTER t", needs: with(table, given("ALTER TABLE t CLUSTER ON t_pkey")), invisible: true},
	{sql: "REPACK t USING INDEX i", since: 19, needs: with(table, index, given("CLUSTER t USING t_pkey")), refused: in(readOnly)},
	{sql: "REPACK (VERBOSE) m USING INDEX mi", since: 19, needs: with(table, matview), refused: in(readOnly)},
	{sql: "REPACK (ANALYZE) t USING INDEX t_pkey", since: 19, needs: with(table), refused: always},
	{sql: "REPACK (ANALYZE) t (v)", since: 19, needs: with(table), invisible: true},
	{sql: "REPACK (CONCURRENTLY) t", since: 19, needs: with(table), invisible: true, after: []string{"UPDATE t SET v = v"}},
	{sql: "REPACK t", since: 19, needs: with(table), invisible: true},
	{sql: "REPACK USING INDEX", since: 19, needs: with(table, given("ALTER TABLE t CLUSTER ON t_pkey")), invisible: true},
	{sql: "WAIT FOR LSN '0/1' WITH (MODE 'primary_flush')", since: 19, invisible: true},
	{sql: "REINDEX TABLE t", needs: with(table), invisible: true},
	{sql: "REINDEX TABLE CONCURRENTLY t", needs: with(table), invisible: true},
	{sql: "REINDEX (TABLESPACE space) TABLE t", needs: with(table), refused: nested, local: always},
	{sql: "ANALYZE t", needs: with(table), invisible: true},
	{sql: "VACUUM FULL t", needs: with(table), invisible: true},
	{sql: "CHECKPOINT", invisible: true},

	{sql: "BEGIN", needs: with(table), after: thenWrites},
	{sql: "START TRANSACTION", needs: with(table), after: thenWrites},
	{sql: "COMMIT", needs: with(table), before: openBlock},
	{sql: "ROLLBACK", needs: with(table), before: openBlock, invisible: true},
	{sql: "SAVEPOINT a", needs: with(table), before: openBlock},
	{sql: "RELEASE a", needs: with(table), before: hasSavepoint},
	{sql: "ROLLBACK TO a", needs: with(table), before: hasSavepoint},
	{sql: "SET CONSTRAINTS ALL IMMEDIATE", needs: with(table), before: openBlock},
	{sql: "PREPARE TRANSACTION 'x'", needs: with(table), before: openBlock, after: []string{"COMMIT PREPARED 'x'"}},
	{sql: "COMMIT PREPARED 'x'", needs: with(table), before: hasPrepared},
	{sql: "ROLLBACK PREPARED 'x'", needs: with(table), before: hasPrepared, invisible: true},

	{sql: hasStatement[0], needs: with(table), after: []string{"EXECUTE x"}},
	{sql: "EXECUTE x", needs: with(table), before: hasStatement},
	{sql: "DEALLOCATE x", needs: with(table), before: hasStatement, invisible: true},
	{sql: "DEALLOCATE ALL", needs: with(table), before: hasStatement, after: thenWrites, refused: nested, otherCodes: []string{"26000"}},
	{sql: hasCursor[0], tag: "DECLARE CURSOR", invisible: true},
	{sql: "FETCH c", before: hasCursor, invisible: true},
	{sql: "MOVE c", before: hasCursor, invisible: true},
	{sql: "CLOSE c", tag: "CLOSE CURSOR", before: hasCursor, invisible: true},
	{sql: "CLOSE ALL", tag: "CLOSE CURSOR ALL", before: hasCursor, invisible: true},
	{sql: "DISCARD ALL", needs: with(table), after: thenWrites},
	{sql: "DISCARD PLANS", needs: with(table), after: thenWrites},
	{sql: "DISCARD SEQUENCES", needs: with(table), after: thenWrites},
	{sql: "DISCARD TEMP", before: []string{"CREATE TEMP TABLE u (id int PRIMARY KEY)"}, invisible: true, local: always},
	{sql: "LISTEN news", invisible: true},
	{sql: "NOTIFY news", invisible: true},
	{sql: "UNLISTEN news", before: []string{"LISTEN news"}, invisible: true},
	{sql: "LOAD 'plpgsql'", invisible: true},
	{sql: "SET work_mem = 999", needs: with(table), after: thenWrites},
	{sql: "RESET ALL", needs: with(table), after: thenWrites},
	{sql: "SHOW work_mem", invisible: true},
}
