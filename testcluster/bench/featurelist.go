package main

// feature is something that applications do every day.
type feature struct {
	name string
	// commits is how many replicated commits it needs. A fraction allows for a question to another node, or for a check.
	commits float64
	// statements are one use. In them, :n is the size of the input, and :i the first of :n numbers that no other use gets.
	statements []string
}

// Statements that the client carries out itself.
const (
	loginStep = "login"
	copyStep  = "COPY item (n) FROM STDIN"
)

const (
	bumpSQL = "UPDATE counter SET n = n + 1 WHERE id <= :n"
	readSQL = "SELECT n FROM counter WHERE id <= :n"
	newKeys = " FROM generate_series(:i, :i + :n - 1) g"
)

// plainCommit sets the price of a commit.
var plainCommit = feature{"a plain insert", 1, []string{"INSERT INTO plain VALUES (:i, 1)"}}

var features = []feature{
	{"given keys", 1, []string{"INSERT INTO plain SELECT g, 1" + newKeys}},
	{"generated keys", 1, []string{"INSERT INTO item (n) SELECT 1" + newKeys + " RETURNING id"}},
	{"an update", 1, []string{bumpSQL}},
	{"an upsert", 1, []string{"INSERT INTO counter SELECT generate_series(1, :n), 1 ON CONFLICT (id) DO UPDATE SET n = counter.n + 1"}},
	{"`MERGE`", 1, []string{"MERGE INTO counter c USING generate_series(1, :n) g ON c.id = g WHEN MATCHED THEN UPDATE SET n = n + 1"}},
	{"an update without a key", 1, []string{"UPDATE keyless SET n = n + 1 WHERE id <= :n"}},
	{"a long value", 1, []string{"UPDATE item SET note = (SELECT string_agg(md5(g::text || k), '')" + newKeys + ", generate_series(1, 10) k) WHERE id = -1"}},
	{"a text search column", 1, []string{"INSERT INTO article SELECT g, 'three nodes keep the same rows'" + newKeys}},
	{"an audit trigger", 1, []string{"UPDATE audited SET n = n + 1 WHERE id <= :n"}},
	{"row security", 1, []string{"UPDATE guarded SET n = n + 1 WHERE id <= :n"}},
	{"50 partitions", 1, []string{"INSERT INTO reading SELECT g, g % 50" + newKeys}},
	{"a deferred key, and a cascade", 2, []string{
		"BEGIN", "INSERT INTO child SELECT g, :i" + newKeys, "INSERT INTO parent VALUES (:i)", "COMMIT", "DELETE FROM parent WHERE id = :i",
	}},
	{"`COPY`", 1, []string{copyStep}},
	{"a savepoint", 1, []string{"BEGIN", "SAVEPOINT a", bumpSQL, "RELEASE a", "COMMIT"}},
	{"a rollback to a savepoint", 1, []string{"BEGIN", bumpSQL, "SAVEPOINT a", bumpSQL, "ROLLBACK TO a", "COMMIT"}},
	{"a rollback", 0, []string{"BEGIN", bumpSQL, "ROLLBACK"}},
	{"a delete of no row", 0.25, []string{"DELETE FROM counter WHERE id <= :n AND n < 0"}},
	{"`SERIALIZABLE`", 1, []string{"BEGIN ISOLATION LEVEL SERIALIZABLE", readSQL, bumpSQL, "COMMIT"}},
	{"a claim of jobs", 1, []string{"BEGIN", "SELECT id FROM counter ORDER BY id LIMIT :n FOR UPDATE SKIP LOCKED", bumpSQL, "COMMIT"}},
	{"a poll of an empty queue", 0, []string{"UPDATE counter SET n = 0 WHERE id IN (SELECT id FROM counter WHERE id <= :n AND n < 0 FOR UPDATE SKIP LOCKED)"}},
	{"`LOCK TABLE`", 1.5, []string{"BEGIN", "LOCK TABLE counter IN EXCLUSIVE MODE", bumpSQL, "COMMIT"}},
	{"a write with `NOTIFY`", 1, []string{"BEGIN", bumpSQL, "NOTIFY work", "COMMIT"}},
	{"`NOTIFY` alone", 0, []string{"SELECT pg_notify('work', g::text)" + newKeys}},
	{"a write beside a temporary table", 1, []string{
		"BEGIN", "CREATE TEMP TABLE stage ON COMMIT DROP AS SELECT generate_series(1, :n) AS id", "UPDATE counter c SET n = n + 1 FROM stage s WHERE c.id = s.id", "COMMIT",
	}},
	{"a temporary table alone", 0, []string{"CREATE TEMP TABLE own (id bigint)", "INSERT INTO own SELECT g" + newKeys, "DROP TABLE own"}},
	{"a cursor `WITH HOLD`", 0, []string{"DECLARE c CURSOR WITH HOLD FOR " + readSQL, "FETCH ALL c", "CLOSE c"}},
	{"`nextval()` alone", 1, []string{"SELECT nextval('ticket')" + newKeys}},
	{"an advisory lock", 0.5, []string{"SELECT pg_advisory_lock(1)", readSQL, "SELECT pg_advisory_unlock(1)"}},
	{"an advisory lock in a function", 1, []string{"SELECT bump_locked(:n)"}},
	{"a write by dynamic SQL", 1, []string{"SELECT bump_in('counter', :n)"}},
	{"a read by a function", 0, []string{"SELECT total(:n)"}},
	{"a read by dynamic SQL", 0, []string{"SELECT total_of('counter', :n)"}},
	{"a local setting and a read", 0, []string{"BEGIN", "SELECT set_config('app.tenant', '7', true)", readSQL, "COMMIT"}},
	{"a `DO` block", 1, []string{"DO $$ BEGIN " + bumpSQL + "; END $$"}},
	{"a procedure with three commits", 3, []string{"CALL batches(:n)"}},
	{"a large object", 1, []string{"SELECT lo_from_bytea(0, repeat('abcdefgh', 32 * :n)::bytea)"}},
	{"two-phase commit", 2, []string{"BEGIN", bumpSQL, "PREPARE TRANSACTION 'feature'", "COMMIT PREPARED 'feature'"}},
	{"an insert and `TRUNCATE`", 2, []string{"INSERT INTO scratch SELECT" + newKeys, "TRUNCATE scratch RESTART IDENTITY"}},
	{"an update and a view's refresh", 2, []string{bumpSQL, "REFRESH MATERIALIZED VIEW CONCURRENTLY totals"}},
	{"`CREATE` and `DROP TABLE`", 2, []string{"CREATE TABLE made (id serial PRIMARY KEY, v text)", "DROP TABLE made"}},
	{"`CREATE TABLE AS` and `DROP`", 2, []string{"CREATE TABLE made AS SELECT g" + newKeys, "DROP TABLE made"}},
	{"`CREATE` and `DROP INDEX`", 2, []string{"CREATE INDEX made ON counter (n)", "DROP INDEX made"}},
	{"`CREATE TABLE IF NOT EXISTS`", 0.5, []string{"CREATE TABLE IF NOT EXISTS counter (id int)"}},
	{"`GRANT`", 1, []string{"GRANT SELECT ON plain TO PUBLIC"}},
	{"`ANALYZE`", 0.5, []string{"ANALYZE counter"}},
	{"a catalog query", 0, []string{"SELECT count(*) FROM information_schema.columns WHERE table_name = 'counter'"}},
	{"`DISCARD ALL` and a write", 1, []string{"DISCARD ALL", bumpSQL}},
	{"a login and a read", 0, []string{loginStep, readSQL}},
	{"a login and a write", 1, []string{loginStep, "INSERT INTO item (n) SELECT 1" + newKeys}},
}
