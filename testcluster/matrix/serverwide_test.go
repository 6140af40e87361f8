package matrix

// Role other may grant a privilege on the database, and has done so.
var (
	grantOption = given("GRANT CREATE ON DATABASE app TO other WITH GRANT OPTION")
	passedOn    = object{sql: "SET LOCAL ROLE other; GRANT CREATE ON DATABASE app TO PUBLIC; SET LOCAL ROLE NONE", by: byAdmin}
	asOther     = []string{"SET ROLE other"}
)

// serverWide are the samples of DDL that fires no event triggers: that on objects which all databases share, and on event triggers themselves.
var serverWide = []sample{
	{sql: "CREATE ROLE other LOGIN ROLE {me}", undo: otherRole.undo, refused: unforeseen},
	{sql: "ALTER ROLE other CONNECTION LIMIT 7 VALID UNTIL '2100-01-01' PASSWORD 'md5a3556571e93b0d20722ba62be61e8c2d'", needs: with(otherRole), refused: unforeseen},
	{sql: "ALTER ROLE other RENAME TO third", needs: with(otherRole), undo: "DROP ROLE IF EXISTS third", refused: unforeseen},
	{sql: "ALTER ROLE other SET work_mem = 999", needs: with(otherRole), refused: unforeseen},
	{sql: "ALTER ROLE other RESET ALL", needs: with(otherRole, given("ALTER ROLE other SET work_mem = 999")), refused: unforeseen},
	{sql: "ALTER ROLE other IN DATABASE app SET work_mem = 999", needs: with(otherRole), refused: unforeseen},
	{sql: "ALTER ROLE other IN DATABASE postgres SET work_mem = 999", needs: with(otherRole), refused: unforeseen, local: withMainAlone},
	{sql: "ALTER ROLE ALL SET geqo_seed = 1", undo: "ALTER ROLE ALL RESET geqo_seed", refused: unforeseen},
	{sql: "ALTER ROLE ALL IN DATABASE app SET geqo_seed = 1", undo: "ALTER DATABASE app RESET geqo_seed", refused: unforeseen},
	{sql: "DROP ROLE other", needs: with(otherRole), refused: unforeseen},
	{sql: "GRANT other TO chief", needs: with(otherRole, given("REVOKE other FROM chief")), tag: "GRANT ROLE", refused: unforeseen},
	{
		sql: "REVOKE other FROM third", needs: with(otherRole, given("CREATE ROLE third IN ROLE other")),
		tag: "REVOKE ROLE", undo: "DROP ROLE third", refused: unforeseen,
	},
	{sql: "COMMENT ON ROLE other IS 'a'", needs: with(otherRole), refused: unforeseen},
	{sql: "COMMENT ON ROLE other IS NULL", needs: with(otherRole, given("COMMENT ON ROLE other IS 'a'")), refused: unforeseen},
	{sql: "SECURITY LABEL ON ROLE other IS 'a'", needs: with(otherRole), refused: unforeseen},
	{sql: "SECURITY LABEL ON ROLE other IS NULL", needs: with(otherRole, given("SECURITY LABEL ON ROLE other IS 'a'")), refused: unforeseen},
	{sql: "REASSIGN OWNED BY other TO {me}", needs: with(otherRole, table, given("GRANT ALL ON SCHEMA s TO other; ALTER TABLE t OWNER TO other")), refused: unforeseen},
	{sql: "REASSIGN OWNED BY other TO ordinary", needs: with(otherRole, largeObject, given("ALTER LARGE OBJECT 77777 OWNER TO other")), refused: nested},

	{sql: "CREATE DATABASE spare", undo: otherDatabase.undo, local: withMainAlone},
	{sql: "DROP DATABASE spare", needs: with(otherDatabase), local: withMainAlone},
	{sql: "ALTER DATABASE spare RENAME TO extra", needs: with(otherDatabase), undo: "DROP DATABASE IF EXISTS extra", refused: nested, local: withMainAlone},
	{sql: "ALTER DATABASE spare ALLOW_CONNECTIONS false", needs: with(otherDatabase), refused: withAllDatabases, otherCodes: []string{"55006"}, local: withMainAlone},
	{sql: "ALTER DATABASE spare SET TABLESPACE space", needs: with(otherDatabase), local: always},
	{sql: "ALTER DATABASE postgres SET geqo_seed = 1", undo: "ALTER DATABASE postgres RESET geqo_seed", refused: unforeseen, local: withMainAlone},
	{sql: "ALTER DATABASE app SET geqo_seed = 1", undo: "ALTER DATABASE app RESET geqo_seed", refused: unforeseen},
	{
		sql: "ALTER DATABASE app RESET geqo_seed", needs: with(given("ALTER DATABASE app SET geqo_seed = 1")),
		undo: "ALTER DATABASE app RESET geqo_seed", refused: unforeseen,
	},
	{sql: "ALTER DATABASE app RESET ALL", needs: with(given("ALTER DATABASE app SET geqo_seed = 1")), undo: "ALTER DATABASE app RESET geqo_seed", refused: unforeseen},
	{sql: "ALTER DATABASE app CONNECTION LIMIT 999", undo: "ALTER DATABASE app CONNECTION LIMIT -1", refused: unforeseen},
	{sql: "ALTER DATABASE app IS_TEMPLATE true", undo: "ALTER DATABASE app IS_TEMPLATE false", refused: unforeseen},
	{sql: "ALTER DATABASE app OWNER TO other", needs: with(otherRole), undo: "ALTER DATABASE app OWNER TO ordinary", refused: unforeseen},
	{sql: "ALTER DATABASE app REFRESH COLLATION VERSION", invisible: true},
	{sql: "COMMENT ON DATABASE app IS 'a'", undo: "COMMENT ON DATABASE app IS NULL", refused: unforeseen},
	{sql: "SECURITY LABEL ON DATABASE app IS 'a'", undo: "SECURITY LABEL ON DATABASE app IS NULL", refused: unforeseen},
	{sql: "GRANT CREATE ON DATABASE app TO other WITH GRANT OPTION", needs: with(otherRole), refused: unforeseen},
	{sql: "GRANT CREATE ON DATABASE app TO PUBLIC", needs: with(otherRole, grantOption), before: asOther, refused: unforeseen},
	{sql: "REVOKE CREATE ON DATABASE app FROM PUBLIC", needs: with(otherRole, grantOption, passedOn), before: asOther, refused: unforeseen},
	{sql: "REVOKE CREATE ON DATABASE app FROM other CASCADE", needs: with(otherRole, grantOption, passedOn), refused: unforeseen},
	{sql: "REVOKE TEMP ON DATABASE app FROM PUBLIC", undo: "GRANT TEMP ON DATABASE app TO PUBLIC", refused: unforeseen},
	{sql: "REVOKE TEMP ON DATABASE app FROM ordinary", undo: "GRANT TEMP ON DATABASE app TO ordinary", refused: unforeseen},

	{sql: otherTablespace.sql, undo: otherTablespace.undo, local: always},
	{sql: "DROP TABLESPACE room", needs: with(otherTablespace), local: always},
	{sql: "ALTER TABLESPACE space SET (seq_page_cost = 2)", undo: "ALTER TABLESPACE space RESET (seq_page_cost)", local: always},
	{sql: "ALTER TABLESPACE room RENAME TO hall", needs: with(otherTablespace), undo: "DROP TABLESPACE IF EXISTS hall", local: always},
	{sql: "ALTER TABLESPACE room OWNER TO other", needs: with(otherRole, otherTablespace), refused: uncompared, local: always},
	{sql: "COMMENT ON TABLESPACE space IS 'a'", undo: "COMMENT ON TABLESPACE space IS NULL", refused: unforeseen},
	{sql: "SECURITY LABEL ON TABLESPACE space IS 'a'", undo: "SECURITY LABEL ON TABLESPACE space IS NULL", refused: unforeseen},
	{sql: "GRANT CREATE ON TABLESPACE space TO PUBLIC", undo: "REVOKE ALL ON TABLESPACE space FROM PUBLIC", refused: unforeseen},
	{sql: "REVOKE CREATE ON TABLESPACE space FROM other", needs: with(otherRole, given("GRANT CREATE ON TABLESPACE space TO other")), refused: unforeseen},

	{sql: "GRANT SET ON PARAMETER log_statement TO other", needs: with(otherRole), refused: unforeseen},
	{
		sql:   "REVOKE SET ON PARAMETER log_statement FROM other",
		needs: with(otherRole, object{sql: "GRANT SET ON PARAMETER log_statement TO other", by: byAdmin}), refused: unforeseen,
	},
	{sql: "ALTER SYSTEM SET geqo_effort = 7", undo: "ALTER SYSTEM RESET geqo_effort", local: always},

	{sql: subscribe, undo: subscription.undo, local: always},
	{sql: "ALTER SUBSCRIPTION sub SET (binary = true)", needs: with(subscription), local: always},
	{sql: "DROP SUBSCRIPTION sub", needs: with(subscription), local: always},

	{sql: eventTrigger.sql, needs: with(eventFunction), refused: nested},
	{sql: "ALTER EVENT TRIGGER et DISABLE", needs: with(eventFunction, eventTrigger), refused: nested},
	{sql: "COMMENT ON EVENT TRIGGER et IS 'a'", needs: with(eventFunction, eventTrigger), refused: nested},
	{sql: "DROP EVENT TRIGGER et", needs: with(eventFunction, eventTrigger), refused: nested},
}
