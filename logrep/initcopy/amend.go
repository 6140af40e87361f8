package initcopy

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
	"mtm/internal/text/anybytes"
)

// A database restored from pg_dump's output can differ from the original in NOT NULL constraints and their names, in shell operators and in tablespaces.
// This file corrects those when a node copies another node's database.

// NotNull holds the name of a NOT NULL constraint, which has one from PostgreSQL 18 on. A dump omits a name that looks generated, and the
// restoring server chooses another if that name is taken in the schema, as after CREATE TABLE ... LIKE.
type NotNull struct {
	Table        string // the table whose constraint must keep its name in a copied database, as a quoted and schema-qualified SQL name
	Column, Name string // the names of the column and of its NOT NULL constraint, without SQL quoting
}

// Placement names the tablespace of a table or an index that is not in its database's default tablespace.
type Placement struct {
	Relation   string // the table or index, as a quoted and schema-qualified SQL name
	Tablespace string // the tablespace's name, without SQL quoting
}

// Shell is an operator that has no function yet: another operator has named it as its commutator or negator. A dump omits it.
type Shell struct {
	Name, Owner string // the operator's schema-qualified name and its owning role, both quoted for use in SQL
	Left, Right string // the operand types; Left is empty for a prefix operator
}

const (
	shellsSQL = `SELECT format('%I.%s', nspname, oprname), oprowner::regrole::text, CASE oprleft WHEN 0 THEN '' ELSE oprleft::regtype::text END, oprright::regtype::text
	FROM pg_operator o JOIN pg_namespace n ON n.oid = oprnamespace WHERE oprcode = 0 AND NOT starts_with(nspname, 'pg_temp_') ORDER BY o.oid`

	notNullsSQL = `SELECT conrelid::regclass::text, attname::text, conname::text
	FROM (SELECT *, count(*) OVER (PARTITION BY connamespace, conname) AS namesakes FROM pg_constraint) k
		JOIN pg_class c ON c.oid = conrelid JOIN pg_attribute ON (attrelid, attnum) = (conrelid, conkey[1])
	WHERE contype = 'n' AND (namesakes > 1 OR coninhcount > 0) AND ` + relations

	nullableSQL = `SELECT DISTINCT a.attrelid::regclass::text, attname::text, '' FROM pg_inherits JOIN pg_attribute a ON a.attrelid = inhrelid
		JOIN pg_attribute parent USING (attname) JOIN pg_class c ON c.oid = inhrelid
	WHERE parent.attrelid = inhparent AND parent.attnotnull AND NOT a.attnotnull AND NOT a.attisdropped AND ` + relations

	placementsSQL = `SELECT c.oid::regclass::text, spcname::text FROM pg_class c JOIN pg_tablespace s ON s.oid = reltablespace
	WHERE relkind IN ('r', 'p', 'm', 'i', 'I') AND ` + relations + ` ORDER BY c.oid`
)

func readAmendments(ctx context.Context, conn *pgx.Conn, d *Description) (err error) {
	rows, _ := conn.Query(ctx, notNullsSQL)
	if d.NotNulls, err = pgx.CollectRows(rows, pgx.RowToStructByPos[NotNull]); err != nil {
		return err
	}
	rows, _ = conn.Query(ctx, nullableSQL)
	if d.Nullable, err = pgx.CollectRows(rows, pgx.RowToStructByPos[NotNull]); err != nil {
		return err
	}
	rows, _ = conn.Query(ctx, shellsSQL)
	if d.Shells, err = pgx.CollectRows(rows, pgx.RowToStructByPos[Shell]); err != nil {
		return err
	}
	rows, _ = conn.Query(ctx, placementsSQL)
	d.Placements, err = pgx.CollectRows(rows, pgx.RowToStructByPos[Placement])
	return err
}

// recordsOf returns an SQL FROM item named x, which has a row for each element of list, and the given column definitions.
func recordsOf[T NotNull | Placement](list []T, columns string) string {
	data, _ := anybytes.Marshal(append([]T{}, list...)) // marshaling structs of strings cannot fail
	return fmt.Sprintf("json_to_recordset(%s) x (%s)", mtm.QuoteLiteral(string(data)), columns)
}

// renameSQL returns the statement that renames the copy's NOT NULL constraints, as far as they exist yet, to their names on the donor.
func renameSQL(d Description) string {
	return `UPDATE pg_constraint SET conname = x."Name" FROM ` + recordsOf(d.NotNulls, `"Table" text, "Column" text, "Name" text`) + `
		JOIN pg_attribute ON (attrelid, attname) = (to_regclass(x."Table"), x."Column"::name)
		WHERE contype = 'n' AND (conrelid, conkey[1]) = (attrelid, attnum) AND conname <> x."Name"`
}

// relaxSQL returns the statement that takes from children a NOT NULL that they have only by inheriting it anew. From PostgreSQL 18 on, where it
// is a constraint, they must keep it.
func relaxSQL(d Description) string {
	return `UPDATE pg_attribute SET attnotnull = false FROM ` + recordsOf(d.Nullable, `"Table" text, "Column" text`) + `
		WHERE (attrelid, attname) = (to_regclass(x."Table"), x."Column"::name) AND attnotnull AND current_setting('server_version_num')::int < 180000`
}

// sql returns the statements that create the shell operator if it is missing, and set its owner. SQL cannot create a shell directly, so a helper
// operator names it as its negator, and is dropped again.
func (s Shell) sql() []string {
	left, leftArg, arguments := "NONE", "", s.Right
	if s.Left != "" {
		left, leftArg, arguments = s.Left, "LEFTARG = "+s.Left+", ", s.Left+", "+s.Right
	}
	signature := fmt.Sprintf("%s(%s, %s)", s.Name, left, s.Right)
	scaffold := fmt.Sprintf(`CREATE SCHEMA mtm_scaffold; CREATE FUNCTION mtm_scaffold.f(%s) RETURNS boolean LANGUAGE internal AS 'booleq';
		CREATE OPERATOR mtm_scaffold.! (%sRIGHTARG = %s, FUNCTION = mtm_scaffold.f, NEGATOR = OPERATOR(%s)); DROP SCHEMA mtm_scaffold CASCADE;`, arguments, leftArg, s.Right, s.Name)
	return []string{
		"DO " + mtm.QuoteLiteral(fmt.Sprintf("BEGIN IF to_regoperator(%s) IS NULL THEN %s END IF; END", mtm.QuoteLiteral(signature), scaffold)),
		"ALTER OPERATOR " + signature + " OWNER TO " + s.Owner,
	}
}

// place moves the relations that exist so far into the tablespaces that they have on the donor, if this server has a tablespace of that name.
func place(ctx context.Context, conn *pgx.Conn, d Description) error {
	moves, err := names(ctx, conn, `SELECT format('ALTER TABLE %s SET TABLESPACE %I', c.oid::regclass, spcname) FROM `+
		recordsOf(d.Placements, `"Relation" text, "Tablespace" text`)+` JOIN pg_tablespace s ON spcname = x."Tablespace"
		JOIN pg_class c ON c.oid = to_regclass(x."Relation") WHERE reltablespace <> s.oid`)
	if err != nil {
		return err
	}
	return run(ctx, conn, moves...)
}
