package matrix

// The objects that samples need. Those without undo are in schema s, or depend on something there.
var (
	table       = object{sql: "CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 1), (2, 2)"}
	index       = object{sql: "CREATE INDEX i ON t (v)"}
	view        = object{sql: "CREATE VIEW w AS SELECT 1 AS a"}
	matview     = object{sql: "CREATE MATERIALIZED VIEW m AS SELECT id FROM t; CREATE UNIQUE INDEX mi ON m (id); INSERT INTO t VALUES (3, 3)"}
	sequence    = object{sql: "CREATE SEQUENCE q"}
	function    = object{sql: "CREATE FUNCTION f(int, int) RETURNS bool IMMUTABLE RETURN $1 < $2"}
	procedure   = object{sql: "CREATE PROCEDURE p() LANGUAGE sql AS 'INSERT INTO t VALUES (9, 9)'"}
	aggregate   = object{sql: "CREATE AGGREGATE a(int) (SFUNC = int4pl, STYPE = int)"}
	operator    = object{sql: "CREATE OPERATOR <<< (LEFTARG = int, RIGHTARG = int, FUNCTION = int4lt)"}
	opClass     = object{sql: "CREATE OPERATOR CLASS c FOR TYPE int USING hash AS OPERATOR 1 =; ALTER OPERATOR CLASS c USING hash OWNER TO {me}", by: byAdmin}
	opFamily    = object{sql: "CREATE OPERATOR FAMILY y USING hash; ALTER OPERATOR FAMILY y USING hash OWNER TO {me}", by: byAdmin}
	enum        = object{sql: "CREATE TYPE e AS ENUM ('a')"}
	domain      = object{sql: "CREATE DOMAIN d AS int"}
	cast        = object{sql: "CREATE CAST (e AS int) WITH INOUT"}
	collation   = object{sql: `CREATE COLLATION l FROM "C"`}
	conversion  = object{sql: "CREATE CONVERSION n FOR 'LATIN1' TO 'UTF8' FROM iso8859_1_to_utf8"}
	policy      = object{sql: "CREATE POLICY o ON t USING (v > 0)"}
	rule        = object{sql: "CREATE RULE r AS ON DELETE TO t DO INSTEAD NOTHING"}
	trigger     = object{sql: "CREATE TRIGGER g BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()"}
	statistics  = object{sql: "CREATE STATISTICS x ON id, v FROM t"}
	publication = object{sql: "CREATE PUBLICATION pub", undo: "DROP PUBLICATION IF EXISTS pub"}
	extension   = object{sql: "CREATE EXTENSION tsm_system_rows"}
	largeObject = object{sql: "SELECT lo_from_bytea(77777, 'a')", undo: dropLargeObject}

	searchConfiguration = object{sql: "CREATE TEXT SEARCH CONFIGURATION tc (PARSER = default)"}
	searchDictionary    = object{sql: "CREATE TEXT SEARCH DICTIONARY td (TEMPLATE = simple)"}
	searchParser        = object{sql: "CREATE TEXT SEARCH PARSER tp (START = prsd_start, GETTOKEN = prsd_nexttoken, END = prsd_end, LEXTYPES = prsd_lextype)", by: byAdmin}
	searchTemplate      = object{sql: "CREATE TEXT SEARCH TEMPLATE tt (LEXIZE = dsimple_lexize)", by: byAdmin}

	tableHandler    = object{sql: "CREATE FUNCTION th(internal) RETURNS table_am_handler LANGUAGE internal AS 'heap_tableam_handler'", by: byAdmin}
	accessMethod    = object{sql: "CREATE ACCESS METHOD am TYPE TABLE HANDLER th", by: byAdmin}
	languageHandler = object{sql: "CREATE FUNCTION lh() RETURNS language_handler LANGUAGE c AS 'plpgsql', 'plpgsql_call_handler'", by: byAdmin}
	language        = object{sql: "CREATE TRUSTED LANGUAGE lang HANDLER lh; ALTER LANGUAGE lang OWNER TO {me}", by: byAdmin}
	transform       = object{sql: "CREATE TRANSFORM FOR e LANGUAGE sql (FROM SQL WITH FUNCTION prsd_lextype(internal))", by: byAdmin}
	eventFunction   = object{sql: "CREATE FUNCTION ef() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END'"}
	eventTrigger    = object{sql: "CREATE EVENT TRIGGER et ON table_rewrite EXECUTE FUNCTION ef()", by: byAdmin}

	wrapper      = object{sql: "CREATE FOREIGN DATA WRAPPER fdw; GRANT USAGE ON FOREIGN DATA WRAPPER fdw TO {me}", by: byAdmin, undo: dropWrapper}
	server       = object{sql: "CREATE SERVER srv FOREIGN DATA WRAPPER fdw"}
	mapping      = object{sql: "CREATE USER MAPPING FOR {me} SERVER srv"}
	foreignTable = object{sql: "CREATE FOREIGN TABLE ft (a int) SERVER srv"}
	// loopback is the session's own PostgreSQL. Only a superuser may connect to it without a password.
	loopback = object{by: byAdmin, sql: `CREATE EXTENSION postgres_fdw; CREATE SERVER here FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '{port}', dbname 'app');
		CREATE USER MAPPING FOR PUBLIC SERVER here OPTIONS (user 'chief')`}

	otherRole = object{
		sql: "CREATE ROLE other; GRANT other TO {me} WITH ADMIN OPTION", by: byAdmin,
		undo: "DO $$ BEGIN IF to_regrole('other') IS NOT NULL THEN DROP OWNED BY other; DROP ROLE other; END IF; END $$",
	}
	otherDatabase   = object{sql: "CREATE DATABASE spare OWNER {me}", by: alone, undo: "DROP DATABASE IF EXISTS spare"}
	otherTablespace = object{sql: "CREATE TABLESPACE room OWNER {me} LOCATION ''", by: alone, undo: "DROP TABLESPACE IF EXISTS room"}
	subscription    = object{sql: subscribe, by: alone, undo: "DROP SUBSCRIPTION IF EXISTS sub"}
)

const (
	dropLargeObject = "SELECT lo_unlink(oid) FROM pg_largeobject_metadata"
	dropWrapper     = "DROP FOREIGN DATA WRAPPER IF EXISTS fdw CASCADE"
	subscribe       = "CREATE SUBSCRIPTION sub CONNECTION '' PUBLICATION pub WITH (connect = false, slot_name = NONE)"
)

func with(objects ...object) []object { return objects }

// given is an object that the cell's role makes by sql.
func given(sql string) object { return object{sql: sql} }
