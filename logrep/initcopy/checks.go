package initcopy

// A row that passed a CHECK when it was written need not pass it now, or here: the check may depend on the time, the session or another
// table. So the checks of the filled database accept every row from Mark to Unmark. Nobody else uses that database meanwhile.

// waiveChecksSQL notes the checks of tables and domains in the schema copying, and replaces them by NULL.
const waiveChecksSQL = `
CREATE FUNCTION ` + copying + `.node_tree(cstring) RETURNS pg_node_tree LANGUAGE internal STRICT AS 'textin';
CREATE TABLE ` + copying + `.checks AS SELECT oid AS id, conbin::text AS tree FROM pg_constraint WHERE contype = 'c' AND oid >= 16384;
CREATE TABLE ` + copying + `.not_null AS SELECT oid AS id FROM pg_type WHERE typnotnull AND oid >= 16384;
UPDATE pg_constraint SET conbin = ` + copying + `.node_tree(
	'{CONST :consttype 16 :consttypmod -1 :constcollid 0 :constlen 1 :constbyval true :constisnull true :location -1 :constvalue <>}')
	FROM ` + copying + `.checks WHERE oid = id;
UPDATE pg_type SET typnotnull = false FROM ` + copying + `.not_null WHERE oid = id`

// restoreChecksSQL undoes it. Sessions that are opened afterwards see that. A copy that an older mtmd began has noted nothing.
const restoreChecksSQL = `DO $$ BEGIN
	IF to_regclass('` + copying + `.checks') IS NOT NULL THEN
		UPDATE pg_constraint SET conbin = ` + copying + `.node_tree(textout(tree)) FROM ` + copying + `.checks WHERE oid = id;
		UPDATE pg_type SET typnotnull = true FROM ` + copying + `.not_null WHERE oid = id;
	END IF;
END $$`
