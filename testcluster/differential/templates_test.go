package differential

import "slices"

// place says where a statement can stand. Each allows what the ones before it do, except alone.
type place int

const (
	alone      place = iota // outside of any block, and not drafted
	ownRequest              // it has parameters or COPY data
	topLevel                // sent by the client itself
	inDo                    // also in DO; a stored function may not change roles (docs/ddl.md)
	anywhere
)

// feature is a group of templates, which are equally likely. " ;; " separates the statements of one template; for its holes see filling.
type feature struct {
	name      string
	weight    int
	place     place
	templates []string
}

// fixture is what every episode starts with. Its functions leave a row in the journal at each call, so a call too many shows.
var fixture = []string{
	`CREATE SCHEMA fixture; CREATE SCHEMA s1; CREATE ROLE r1; CREATE ROLE r2; GRANT ALL ON SCHEMA public, s1, fixture TO PUBLIC`,
	`CREATE TABLE fixture.journal (v1 bigserial PRIMARY KEY, c1 text); CREATE TABLE fixture.ballast (k int, c1 text)`,
	`CREATE TABLE fixture.strict (k int PRIMARY KEY, c1 int NOT NULL UNIQUE, c2 text); INSERT INTO fixture.strict VALUES (1, 1)`,
	`ALTER TABLE fixture.ballast ALTER c1 SET STORAGE EXTERNAL; ALTER TABLE fixture.strict ALTER c2 SET STORAGE EXTERNAL`,
	`GRANT ALL ON fixture.journal, fixture.journal_v1_seq, fixture.ballast, fixture.strict TO PUBLIC`,
	`CREATE FUNCTION fixture.note(n int) RETURNS int LANGUAGE plpgsql AS 'BEGIN INSERT INTO fixture.journal (c1) VALUES (n); RETURN n; END'`,
	`CREATE FUNCTION fixture.stable_note(n int) RETURNS int STABLE LANGUAGE plpgsql AS 'BEGIN RETURN fixture.note(n); END'`,
	`CREATE FUNCTION fixture.audit() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
  INSERT INTO fixture.journal (c1) VALUES (concat_ws(' ', TG_TABLE_NAME, TG_OP, to_jsonb(OLD)->'k', to_jsonb(NEW)->'k')); RETURN NULL; END$$`,
	`CREATE FUNCTION fixture.stamp() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
  RETURN jsonb_populate_record(NEW, jsonb_build_object('c2', to_jsonb(NEW)->>'c2' || '+')); END$$`,
	`CREATE FUNCTION fixture.audit_ddl() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO fixture.journal (c1) VALUES (TG_TAG); END'`,
	`CREATE FUNCTION fixture.chance(n int) RETURNS float8 LANGUAGE plpgsql AS 'BEGIN RETURN random(); END';
CREATE OPERATOR fixture.@! (RIGHTARG = int, FUNCTION = fixture.chance);
CREATE FUNCTION fixture.tenant() RETURNS int STABLE LANGUAGE plpgsql AS $$BEGIN RETURN current_setting('app.tenant'); END$$;
CREATE FUNCTION fixture.setting(name text) RETURNS int STABLE LANGUAGE sql RETURN current_setting('app.' || name)::int`,
	`CREATE TYPE e1 AS ENUM ('a', 'b'); CREATE TABLE t1 (k int PRIMARY KEY, c1 int, c2 text); CREATE TABLE s1.t2 (k int, c1 int, c2 text)`,
	`INSERT INTO t1 SELECT g, g, g FROM generate_series(1, 8) g; INSERT INTO s1.t2 TABLE t1; ALTER TABLE s1.t2 OWNER TO r1`,
	`SELECT lo_from_bytea(4000000000 + g, convert_to(repeat('x', g * 3000), 'UTF8')) FROM generate_series(1, 4) g; ALTER LARGE OBJECT 4000000001 OWNER TO r1`,
}

// owner is an ordinary role. No template names it, so it can always log in.
const owner = "app"

// ownersFixture follows fixture in an episode that the owner runs.
var ownersFixture = []string{
	`CREATE ROLE app LOGIN IN ROLE r1, r2; GRANT CREATE ON DATABASE postgres TO app`,
	`ALTER SCHEMA s1 OWNER TO app; ALTER TYPE e1 OWNER TO app; ALTER TABLE t1 OWNER TO app`,
	`ALTER TABLE fixture.journal OWNER TO app; ALTER TABLE fixture.ballast OWNER TO app; ALTER TABLE fixture.strict OWNER TO app`,
	`ALTER TABLE fixture.ids1 OWNER TO app; ALTER TABLE fixture.ids2 OWNER TO app; ALTER TABLE fixture.ids3 OWNER TO app;
ALTER TABLE fixture.computed OWNER TO app; ALTER TABLE fixture.indexed OWNER TO app; ALTER FUNCTION fixture.pinned OWNER TO app`,
	`ALTER FUNCTION fixture.note OWNER TO app; ALTER FUNCTION fixture.stable_note OWNER TO app`,
	`ALTER FUNCTION fixture.audit OWNER TO app; ALTER FUNCTION fixture.stamp OWNER TO app`,
}

// cleanup ends an episode with an empty database.
var cleanup = []string{
	`ALTER DATABASE postgres OWNER TO postgres`,
	`SELECT lo_unlink(oid) FROM pg_largeobject_metadata`,
	`DROP SCHEMA IF EXISTS fixture CASCADE`,
	`DO $$DECLARE n name; BEGIN
  FOR n IN SELECT nspname FROM pg_namespace WHERE nspname ~ '^([sS]|public$)' LOOP EXECUTE format('DROP SCHEMA %I CASCADE', n); END LOOP;
  FOR n IN SELECT rolname FROM pg_roles WHERE rolname ~ '^(r\d|app$)' LOOP EXECUTE format('DROP OWNED BY %I', n); END LOOP;
  FOR n IN SELECT rolname FROM pg_roles WHERE rolname ~ '^(r\d|app$)' LOOP EXECUTE format('DROP ROLE %I', n); END LOOP;
END$$`,
	`CREATE SCHEMA public`,
}

const (
	ballast      = `INSERT INTO fixture.ballast SELECT g, repeat('x', 1000) FROM {ballastkeys}`
	largeValue   = `INSERT INTO fixture.ballast VALUES ({key}, repeat('0123456789', {spilledbytes} / 10))`
	spilledRows  = `INSERT INTO fixture.ballast SELECT g FROM {spilledkeys} ;; INSERT INTO fixture.ballast VALUES ({key})`
	emptyBallast = `TRUNCATE fixture.ballast`
)

// The kinds of transactions that a run must reach.
const (
	largeValues    = "values of many MB"
	caughtErrors   = "caught constraint errors"
	streamRestarts = "restarts of the stream"
	ordinaryRoles  = "sessions of an ordinary role"
	largeObjects   = "large objects"
)

// What a run counts beside transactions.
const (
	addedNodes   = "nodes added"
	movedLeaders = "changes of leader"
)

// commonFeatures are those that every version of PostgreSQL has.
var commonFeatures = slices.Concat(generalFeatures, derivedFeatures, sequenceFeatures)

var generalFeatures = []feature{
	{"insert", 14, anywhere, []string{
		`INSERT INTO {table} ({cols}) SELECT {values} FROM {keys}`,
		`INSERT INTO {table} ({cols}) SELECT {values} FROM {keys} ;; UPDATE {table} SET {k} = -{k} WHERE {k} > 9 AND {k} % 4 = 0`,
		`INSERT INTO {table} ({cols}) SELECT {values} FROM generate_series(1, 8) g ON CONFLICT DO NOTHING`,
		`INSERT INTO {table} ({cols}) SELECT {values} FROM generate_series({n}, 9) g ON CONFLICT ({k}) DO UPDATE SET {col} = excluded.{col}`,
		`INSERT INTO {table} ({k}) SELECT DISTINCT {otherk} + {key} * 10000 FROM {table2} WHERE {otherk} BETWEEN 1 AND 30`,
		`INSERT INTO {table} ({k}) VALUES ({key}), ({n})`,
		`INSERT INTO fixture.journal (c1) VALUES ({decoy}), ({decoy2})`,
	}},
	{"update and delete", 14, anywhere, []string{
		`UPDATE {table} SET {col} = (SELECT {value} FROM (SELECT {k} % 1000) s(g)) WHERE {where}`,
		`UPDATE {table} SET {col} = {col}`,
		`UPDATE {table} SET {k} = -{k} WHERE {where}`,
		`UPDATE {table} SET {vcol} = DEFAULT WHERE {where}`,
		`UPDATE {table} SET {textcol} = (SELECT string_agg(md5(i::text), '') FROM generate_series(1, 300) i) WHERE {k} = {n} ;; UPDATE {table} SET {intcol} = {n2} WHERE {k} = {n}`,
		`UPDATE {view} SET {intcol} = {n} WHERE {where}`,
		`DELETE FROM {table} WHERE {where}`,
		`WITH gone AS (DELETE FROM {table} WHERE {where} RETURNING {k}) INSERT INTO fixture.journal (c1) SELECT count(*) FROM gone`,
		`MERGE INTO {table} t USING generate_series({n}, 9) g ON t.{k} = g WHEN MATCHED AND g % 2 = 0 THEN DELETE WHEN MATCHED THEN UPDATE SET {col} = {value} WHEN NOT MATCHED THEN INSERT ({k}) VALUES (g)`,
	}},
	{"many rows", 1, anywhere, []string{ballast, `INSERT INTO {table} ({cols}) SELECT {values} FROM {manykeys}`}},
	{largeValues, 1, anywhere, []string{largeValue, largeValue + ` ;; UPDATE fixture.ballast SET k = -k WHERE k = {key}`}},
	{caughtErrors, 3, anywhere, []string{`{caught}`, `{caught} ;; NOTIFY jobs`, `DELETE FROM {table} WHERE {where} ;; {caught} ;; NOTIFY jobs`}},
	{"truncate", 2, anywhere, []string{`TRUNCATE {table}{cascade}`, `TRUNCATE {table}, {table2} RESTART IDENTITY{cascade}`, `TRUNCATE ONLY {table}`}},
	{"queries", 4, topLevel, []string{
		`SELECT {k}, {col} FROM {table} WHERE {where}`,
		`SELECT count(*) FROM {matview}`,
		`SELECT {k} FROM {table} WHERE {where} FOR UPDATE`,
		`DELETE FROM {table} WHERE {where} RETURNING {k}, {col}`,
		`SET CONSTRAINTS ALL IMMEDIATE`,
		`SELECT * INTO {newtable} FROM {table} WHERE {where}`,
		`DECLARE h{id} CURSOR WITH HOLD FOR SELECT {n}`,
	}},
	{"parameters and COPY", 4, ownRequest, []string{
		`INSERT INTO {table} ({k}) VALUES ($1) RETURNING {k}`,
		`UPDATE {table} SET {intcol} = {n} WHERE {k} < $1`,
		`CREATE TABLE {newtable} AS SELECT $1::int AS k`,
		`COPY {table} ({k}) FROM STDIN`,
	}},
	{"tables", 9, anywhere, []string{
		`CREATE TABLE {newtable} ({shape}) ;; {firstrows}`,
		`CREATE TABLE IF NOT EXISTS {newtable} ({shape}) WITH (fillfactor = 70) ;; {firstrows}`,
		`CREATE TABLE {newtable} ({shape}, c3 int REFERENCES {table} ({k}){action}) ;; {firstrows} ;; UPDATE {newtable} SET c3 = {n}`,
		`CREATE TABLE {newtable} (LIKE {table} INCLUDING ALL EXCLUDING DEFAULTS)`,
		`CREATE TABLE {newtable} ({newcol} {type}) INHERITS ({heap})`,
		`CREATE UNLOGGED TABLE {newtable} ({shape}) ;; {firstrows} ;; ALTER TABLE {newtable} SET LOGGED`,
		`DROP TABLE {table}{cascade}`,
		`DROP TABLE IF EXISTS nothing, {table}, {table2} CASCADE`,
		`ALTER TABLE {table} SET (fillfactor = {n}0)`,
		`ALTER TABLE {table} REPLICA IDENTITY FULL`,
		`ALTER TABLE {table} REPLICA IDENTITY DEFAULT`,
		`ALTER TABLE {heap} SET UNLOGGED ;; DELETE FROM {heap} WHERE {where} ;; ALTER TABLE {heap} SET LOGGED`,
		`CREATE TABLE {newtable} (LIKE {heap} INCLUDING CONSTRAINTS) ;; ALTER TABLE {newtable} INHERIT {heap}`,
	}},
	{"CREATE TABLE AS", 3, anywhere, []string{
		`CREATE TABLE {newtable} AS SELECT * FROM {table} WHERE {where}`,
		`CREATE TABLE {newtable} AS SELECT g AS k, random() AS v1, now() AS v2 FROM {keys}`,
		`CREATE TABLE {newtable} AS TABLE {table} WITH NO DATA`,
		`CREATE TABLE {newtable} AS WITH gone AS (DELETE FROM {table} WHERE {where} RETURNING *) SELECT * FROM gone`,
	}},
	{"columns", 9, anywhere, []string{
		`ALTER TABLE {table} ADD {newcol} {type}`,
		`ALTER TABLE {table} ADD {newcol} int NOT NULL DEFAULT {n}, ADD c{id} timestamptz DEFAULT '01/02/2003 04:05'`,
		`ALTER TABLE {table} ADD g{id} bigint GENERATED ALWAYS AS ({k} + 1) STORED`,
		`ALTER TABLE {table} DROP {anycol}{cascade}`,
		`ALTER TABLE {table} ALTER {col} SET NOT NULL`,
		`ALTER TABLE {table} ALTER {col} DROP NOT NULL, ALTER {col} DROP DEFAULT`,
		`ALTER TABLE {table} ALTER {intcol} SET DEFAULT {n}`,
		`ALTER TABLE {table} ALTER {col} TYPE text`,
		`ALTER TABLE {table} ALTER {intcol} TYPE bigint USING {intcol} + 1`,
		`ALTER TABLE {table} ALTER {k} TYPE bigint`,
		`ALTER TABLE {table} ALTER {timecol} TYPE timestamptz`,
		`ALTER TABLE {table} ALTER {textcol} SET STORAGE EXTERNAL, ALTER {textcol} SET STATISTICS {n}`,
	}},
	{"volatile columns", 4, anywhere, []string{
		`ALTER TABLE {table} ADD v{id} float8 DEFAULT random()`,
		`ALTER TABLE {table} ADD v{id} timestamptz DEFAULT now()`,
		`ALTER TABLE {table} ADD v{id} serial`,
		`ALTER TABLE {table} ADD v{id} int GENERATED BY DEFAULT AS IDENTITY UNIQUE`,
		`ALTER TABLE {table} ADD v{id} bigint DEFAULT nextval('{sequence}')`,
		`ALTER TABLE {table} ALTER {vcol} TYPE text USING random()`,
		`ALTER TABLE {table} ALTER {vcol} DROP IDENTITY`,
		`ALTER TABLE {table} ALTER {vcol} SET GENERATED ALWAYS`,
	}},
	{"constants fixed at definition", 1, anywhere, []string{`ALTER TABLE {table} ADD v{id} timestamptz DEFAULT 'now'`}},
	{"constraints", 6, anywhere, []string{
		`ALTER TABLE {table} ADD PRIMARY KEY ({k})`,
		`ALTER TABLE {table} ADD UNIQUE ({k}) DEFERRABLE INITIALLY DEFERRED`,
		`ALTER TABLE {table} ADD CHECK ({intcol} < 100)`,
		`ALTER TABLE {table} ADD CONSTRAINT n{id} CHECK ({k} <> {n}) NOT VALID`,
		`ALTER TABLE {table} ADD FOREIGN KEY ({intcol}) REFERENCES {table2} ({otherk}){action}`,
		`ALTER TABLE {table} ADD EXCLUDE ({k} WITH =)`,
		`ALTER TABLE {table} ALTER CONSTRAINT {constraint} DEFERRABLE INITIALLY DEFERRED`,
		`ALTER TABLE {table} VALIDATE CONSTRAINT {constraint}`,
		`ALTER TABLE {table} DROP CONSTRAINT {constraint}{cascade}`,
	}},
	{"indexes", 4, anywhere, []string{
		`CREATE INDEX ON {table} ({k})`,
		`CREATE INDEX i{id} ON {table} ({intcol} DESC) INCLUDE ({k}) WHERE {where}`,
		`CREATE INDEX ON {table} ({function}({k}))`,
		`CREATE UNIQUE INDEX i{id} ON {table} ({k}) ;; ALTER TABLE {table} ALTER {k} SET NOT NULL ;; ALTER TABLE {table} REPLICA IDENTITY USING INDEX i{id}`,
		`CREATE STATISTICS {in}x{id} ON {k}, {intcol} FROM {table}`,
		`DROP INDEX {index}{cascade}`,
	}},
	{"renames", 6, anywhere, []string{
		`ALTER TABLE {table} RENAME TO t{id}`,
		`ALTER TABLE {table} RENAME {col} TO {newcol}`,
		`ALTER TABLE {table} RENAME {k} TO k{id}`,
		`ALTER TABLE {table} RENAME CONSTRAINT {constraint} TO n{id}`,
		`ALTER TABLE {table} SET SCHEMA {schema}`,
		`ALTER TABLE t1 RENAME TO t0 ;; ALTER TABLE {table} SET SCHEMA public ;; ALTER TABLE {table} RENAME TO t1 ;; DELETE FROM t1 WHERE {where}`,
		`ALTER TABLE {table} RENAME TO t{id} ;; CREATE TABLE {table} ({shape})`,
		`UPDATE {table} SET {intcol} = {n} ;; ALTER TABLE {table} RENAME {intcol} TO {newcol} ;; ALTER TABLE {table2} RENAME TO t{id}`,
		`ALTER INDEX {index} RENAME TO i{id}`,
		`ALTER TYPE {enum} RENAME TO e{id}`,
		`ALTER SCHEMA {schema} RENAME TO s{id}`,
	}},
	{"views", 4, anywhere, []string{
		`CREATE VIEW {in}w{id} AS SELECT * FROM {table} WHERE {where}`,
		`CREATE MATERIALIZED VIEW {in}m{id} AS SELECT *, random() AS v{id} FROM {table} WHERE {where}`,
		`CREATE MATERIALIZED VIEW {in}m{id} AS SELECT {k} FROM {table} WITH NO DATA`,
		`REFRESH MATERIALIZED VIEW {matview}`,
		`DROP VIEW {view}`,
		`CREATE OR REPLACE VIEW {view} AS SELECT * FROM {table}`,
		`DROP MATERIALIZED VIEW {matview}`,
	}},
	{"partitions", 5, anywhere, []string{
		`CREATE TABLE {newtable} (k int PRIMARY KEY, c1 int, c2 text) PARTITION BY RANGE (k) ;; CREATE TABLE t{id} PARTITION OF {newtable} FOR VALUES FROM (1) TO (20) ;; CREATE TABLE t{id2} PARTITION OF {newtable} DEFAULT ;; {firstrows}`,
		`CREATE TABLE {newtable} (k int, c1 int, c2 text, v1 serial) PARTITION BY HASH (k) ;; {halves} ;; {firstrows}`,
		`CREATE TABLE {newtable} PARTITION OF {parent} FOR VALUES FROM ({key}) TO ({key} + 50)`,
		`CREATE TABLE {newtable} (LIKE {parent}) ;; INSERT INTO {newtable} ({k}) VALUES (-{key}) ;; ALTER TABLE {parent} ATTACH PARTITION {newtable} FOR VALUES FROM (-{key}) TO (1 - {key})`,
		`ALTER TABLE {parent} DETACH PARTITION {partition}`,
		`UPDATE {parent} SET {k} = -{k} WHERE {where}`,
	}},
	{"types", 4, anywhere, []string{
		`CREATE TYPE {in}e{id} AS ENUM ('a', 'b') ;; ALTER TABLE {table} ADD {newcol} {in}e{id} DEFAULT 'b'`,
		`ALTER TYPE {enum} ADD VALUE 'l{id}' AFTER 'a'`,
		`ALTER TYPE {enum} RENAME VALUE 'b' TO 'l{id}'`,
		`CREATE DOMAIN {in}d{id} AS int DEFAULT {n} CHECK (VALUE > 0) ;; ALTER TABLE {table} ADD {newcol} {in}d{id}`,
		`ALTER DOMAIN {domain} ADD CHECK (VALUE < {n}00)`,
		`CREATE TYPE {in}y{id} AS (a int, b text)`,
		`ALTER TYPE {enum} OWNER TO {role}`,
		`ALTER TYPE {composite} ADD ATTRIBUTE a{id} int`,
		`DROP TYPE {enum}{cascade}`,
		`DROP DOMAIN {domain} CASCADE`,
	}},
	{"sequences", 2, anywhere, []string{
		`CREATE SEQUENCE {in}q{id} START {n}`,
		`CREATE SEQUENCE {in}"q{id} {keywords}" INCREMENT {increment}`,
		`ALTER SEQUENCE {sequence} RESTART CACHE {n}`,
		`ALTER SEQUENCE {sequence} OWNED BY {table}.{k}`,
		`SELECT setval('{sequence}', {n}00) IS NULL`,
		`DROP SEQUENCE {sequence} CASCADE`,
	}},
	{"schemas and extensions", 2, anywhere, []string{
		`CREATE SCHEMA "S {id}" CREATE TABLE t1 ({shape}) ;; GRANT ALL ON SCHEMA "S {id}" TO PUBLIC`,
		`CREATE SCHEMA s{id} AUTHORIZATION {role} ;; GRANT ALL ON SCHEMA s{id} TO PUBLIC`,
		`DROP SCHEMA {schema} CASCADE`,
		`CREATE EXTENSION IF NOT EXISTS citext SCHEMA public ;; ALTER TABLE {table} ADD {newcol} citext`,
	}},
	{"comments", 2, anywhere, []string{
		`COMMENT ON TABLE {table} IS 'it''s; {id}'`,
		`COMMENT ON TABLE {table} IS NULL`,
		`COMMENT ON COLUMN {table}.{anycol} IS $r$ -- {id} $r$`,
		`COMMENT ON TABLE {table} IS {decoy}`,
		`COMMENT ON INDEX {index} IS /* ; */ 'ü{id}'`,
	}},
	{"functions", 4, anywhere, []string{
		`CREATE FUNCTION {in}f{id}(n bigint) RETURNS bigint IMMUTABLE LANGUAGE sql RETURN n + {n}`,
		`CREATE FUNCTION {in}f{id}(n bigint) RETURNS bigint IMMUTABLE LANGUAGE plpgsql SET search_path FROM CURRENT AS 'BEGIN RETURN -n; END'`,
		`ALTER FUNCTION {function} RENAME TO f{id}`,
		`ALTER FUNCTION {function} OWNER TO {role}`,
		`DROP FUNCTION {function} CASCADE`,
		`SELECT fixture.note({n})`,
		`UPDATE {table} SET {intcol} = fixture.note({intcol}) WHERE {where}`,
	}},
	{"DDL that calls a writing function", 4, anywhere, []string{
		`ALTER TABLE {table} ADD {newcol} int DEFAULT fixture.note({n})`,
		`ALTER TABLE {table} ADD {newcol} int DEFAULT fixture.stable_note({n}) ;; ALTER TABLE {table} ALTER {newcol} DROP DEFAULT`,
		`ALTER TABLE {table} ALTER {intcol} TYPE bigint USING fixture.note({intcol})`,
		`ALTER TABLE {table} ADD CONSTRAINT n{id} CHECK (fixture.note({intcol}) > 0) ;; ALTER TABLE {table} DROP CONSTRAINT n{id}`,
		`CREATE TABLE {newtable} AS SELECT fixture.note(g) AS k FROM {keys}`,
		// Without a write behind this DROP CONSTRAINT, plain PostgreSQL fails DDL in the next savepoint with an internal error.
		`ALTER DOMAIN {domain} ADD CONSTRAINT n{id} CHECK (fixture.note(VALUE) > 0) ;; ALTER DOMAIN {domain} DROP CONSTRAINT n{id} ;; DELETE FROM fixture.journal WHERE false`,
		`CREATE MATERIALIZED VIEW {in}m{id} AS SELECT fixture.note(g) AS k FROM {keys}`,
	}},
	{"checks that write", 1, anywhere, []string{`ALTER TABLE {table} ADD CHECK (fixture.note({intcol}) > 0)`}},
	{"triggers and rules", 5, anywhere, []string{
		`CREATE TRIGGER a{id} AFTER {events} ON {table} FOR EACH ROW EXECUTE FUNCTION fixture.audit()`,
		`CREATE TRIGGER a{id} AFTER {events} OR TRUNCATE ON {table} EXECUTE FUNCTION fixture.audit()`,
		`CREATE TRIGGER a{id} BEFORE INSERT OR UPDATE ON {table} FOR EACH ROW EXECUTE FUNCTION fixture.stamp()`,
		`CREATE CONSTRAINT TRIGGER a{id} AFTER {events} ON {table} INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION fixture.audit()`,
		`ALTER TABLE {table} DISABLE TRIGGER {trigger}`,
		`DROP TRIGGER IF EXISTS a0 ON {table} ;; DROP TRIGGER {trigger} ON {table}`,
		`CREATE RULE u{id} AS ON DELETE TO {table} DO ALSO INSERT INTO fixture.journal (c1) VALUES (OLD.{k})`,
	}},
	{"ALWAYS and REPLICA triggers", 3, anywhere, []string{
		`CREATE TRIGGER a{id} AFTER {events} ON {table} FOR EACH ROW EXECUTE FUNCTION fixture.audit() ;; ALTER TABLE {table} ENABLE ALWAYS TRIGGER a{id} ;; UPDATE {table} SET {k} = {k} WHERE {where}`,
		`ALTER TABLE {table} ENABLE ALWAYS TRIGGER {trigger} ;; INSERT INTO {table} ({k}) VALUES ({key})`,
		`ALTER TABLE {table} ENABLE REPLICA TRIGGER {trigger} ;; DELETE FROM {table} WHERE {where}`,
		`ALTER TABLE {table} ENABLE ALWAYS RULE {rule} ;; DELETE FROM {table} WHERE {where}`,
	}},
	{"event triggers", 1, topLevel, []string{
		`CREATE EVENT TRIGGER z{id} ON ddl_command_end WHEN TAG IN ('CREATE INDEX', 'COMMENT', 'DROP TABLE') EXECUTE FUNCTION fixture.audit_ddl()`,
		`DROP EVENT TRIGGER {eventtrigger}`,
	}},
	{"temporary tables", 4, anywhere, []string{
		`CREATE TEMP TABLE t{id} ({shape}) ;; INSERT INTO t{id} (k, c1) VALUES ({n}, {n})`,
		`CREATE TEMP TABLE t{id} ON COMMIT DROP AS SELECT * FROM {table} WHERE {where}`,
		`CREATE TEMP TABLE t{id} AS SELECT * FROM {table} WHERE {where}`,
		`INSERT INTO {heap} ({k}) SELECT {key} + 0 * count(*) FROM {temp}`,
		`DROP TABLE {temp}`,
		`CREATE TEMP VIEW w{id} AS TABLE {table}`,
	}},
	{"DDL that uses its session", 3, anywhere, []string{
		`CREATE TEMP TABLE t{id} AS SELECT g AS k, g AS c1 FROM {keys} ;; CREATE TABLE {newtable} AS TABLE t{id}`,
		`SELECT set_config('app.tenant', '{n}', true) ;; ALTER TABLE {table} ADD {newcol} int DEFAULT nullif(current_setting('app.tenant', true), '')::int`,
		`CREATE FUNCTION pg_temp.h{id}(int) RETURNS int LANGUAGE sql AS 'SELECT $1 + 1' ;; ALTER TABLE {table} ALTER {intcol} TYPE bigint USING pg_temp.h{id}({intcol})`,
		`ALTER TABLE {table} ADD {newcol} text DEFAULT current_user`,
	}},
	{"settings", 4, anywhere, []string{`SET LOCAL {setting}`}},
	{"replica role", 1, topLevel, []string{
		`SET LOCAL session_replication_role = replica ;; INSERT INTO {table} ({k}, {intcol}) VALUES ({key}, 99) ;; DELETE FROM {table2} WHERE {otherk} = {n} ;; SET LOCAL session_replication_role = origin`,
	}},
	{"grants and policies", 5, anywhere, []string{
		`GRANT {privilege} ON {table} TO {grantee}`,
		`GRANT ALL ON ALL TABLES IN SCHEMA public TO {grantee}`,
		`GRANT SELECT ON {table} TO {role} WITH GRANT OPTION ;; GRANT UPDATE ({col}) ON {table} TO {role}`,
		`REVOKE {privilege} ON {table} FROM {grantee} CASCADE`,
		`ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT {privilege} ON TABLES TO {grantee}`,
		`ALTER TABLE {table} OWNER TO {role}`,
		`ALTER TABLE {table} ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY ;; CREATE POLICY p{id} ON {table} USING ({k} <> {n})`,
		`ALTER TABLE {table} DISABLE ROW LEVEL SECURITY ;; DROP POLICY {policy} ON {table}`,
	}},
	{largeObjects, 6, anywhere, []string{
		`SELECT lo_from_bytea(400000000{n}, convert_to(repeat('{id}', {n2} * 700), 'UTF8'))`,
		`SELECT lo_from_bytea(400000000{n}, convert_to(repeat('{id}', {n2} * 70000), 'UTF8'))`,
		`SELECT lo_create(400000000{n})`,
		`SELECT lo_put(400000000{n}, {n2} * 1500, convert_to(repeat('{id}', {n3} * 300), 'UTF8'))`,
		`SELECT lo_truncate(lo_open(400000000{n}, 131072), {n2} * 900)`,
		`SELECT md5(lo_get(400000000{n}))`,
		`SELECT lo_unlink(400000000{n})`,
		`SELECT lo_unlink(400000000{n}) ;; SELECT lo_from_bytea(400000000{n}, '{id}')`,
		`ALTER LARGE OBJECT 400000000{n} OWNER TO {role}`,
		`GRANT ALL ON LARGE OBJECT 400000000{n} TO {grantee}`,
		`GRANT SELECT ON LARGE OBJECT 400000000{n}, 400000000{n2} TO {role} WITH GRANT OPTION`,
		`REVOKE UPDATE ON LARGE OBJECT 400000000{n} FROM {grantee} CASCADE`,
		`COMMENT ON LARGE OBJECT 400000000{n} IS 'ü{id}'`,
		`COMMENT ON LARGE OBJECT 400000000{n} IS NULL`,
	}},
	{"roles", 3, inDo, []string{
		`CREATE ROLE r{id} CONNECTION LIMIT {n} IN ROLE {role}`,
		`ALTER ROLE {role} CREATEDB VALID UNTIL '2101-02-03'`,
		`ALTER ROLE {role} SET work_mem = '{n}MB'`,
		`ALTER ROLE {role} RENAME TO r{id}`,
		`GRANT {role} TO {role2}`,
		`REVOKE {role} FROM {role2}`,
		`REASSIGN OWNED BY {role} TO {role2} ;; DROP OWNED BY {role} ;; DROP ROLE {role}`,
	}},
	{"SET ROLE", 3, topLevel, []string{`SET LOCAL ROLE {role}`, `SET LOCAL SESSION AUTHORIZATION {role}`, `SET LOCAL ROLE NONE`}},
	{"database owner", 1, topLevel, []string{`ALTER DATABASE postgres OWNER TO {role}`}},
	{"catalog writes", 1, topLevel, []string{`UPDATE pg_enum SET enumlabel = 'l{id}' WHERE enumtypid = '{enum}'::regtype AND enumlabel = 'a'`}},
	{"notifications and messages", 2, anywhere, []string{
		`NOTIFY jobs, '{id}'`,
		`SELECT FROM pg_notify('jobs', '{id}')`,
		`SELECT FROM pg_logical_emit_message(true, 'outbox', '{id}')`,
	}},
	{"outside of blocks", 30, alone, []string{
		`SET {setting}`,
		`SET ROLE {role}`,
		`RESET ALL`,
		`DISCARD TEMP`,
		`CREATE INDEX CONCURRENTLY ON {heap} ({k})`,
		`CREATE INDEX CONCURRENTLY ON {heap} (fixture.pinned({k}))`,
		`VACUUM FULL {heap}`,
	}},
}
