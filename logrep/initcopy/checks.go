package initcopy

// A row that passed a CHECK when it was written need not pass it now, or on this server: the check may depend on the time, the session or another
// table. So while a database is being filled with a copy, from Target.Mark to Target.Unmark, its checks accept every row. Nobody else uses that
// database meanwhile.

// waiveChecksSQL saves the CHECK expressions of tables and domains in the schema mtm_copying, and replaces them by NULL, which accepts every
// row. It also saves and clears the NOT NULL of domains.
const waiveChecksSQL = `
CREATE FUNCTION ` + copying + `.node_tree(cstring) RETURNS pg_node_tree LANGUAGE internal STRICT AS 'textin';
CREATE TABLE ` + copying + `.checks AS SELECT oid AS id, conbin::text AS tree FROM pg_constraint WHERE contype = 'c' AND oid >= 16384;
CREATE TABLE ` + copying + `.not_null AS SELECT oid AS id FROM pg_type WHERE typnotnull AND oid >= 16384;
UPDATE pg_constraint SET conbin = ` + copying + `.node_tree(
	'{CONST :consttype 16 :consttypmod -1 :constcollid 0 :constlen 1 :constbyval true :constisnull true :location -1 :constvalue <>}')
	FROM ` + copying + `.checks WHERE oid = id;
UPDATE pg_type SET typnotnull = false FROM ` + copying + `.not_null WHERE oid = id`

// restoreChecksSQL restores the checks that waiveChecksSQL has disabled, for sessions that are opened afterwards. It does nothing in a copy that
// an older mtmd began, which has saved no checks.
const restoreChecksSQL = `DO $$ BEGIN
	IF to_regclass('` + copying + `.checks') IS NOT NULL THEN
		UPDATE pg_constraint SET conbin = ` + copying + `.node_tree(textout(tree)) FROM ` + copying + `.checks WHERE oid = id;
		UPDATE pg_type SET typnotnull = true FROM ` + copying + `.not_null WHERE oid = id;
	END IF;
END $$`
