package initcopy_test

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// The role lender becomes a superuser after its grants, so that no statement of a dump repeats them.
const lentPrivileges = `CREATE ROLE lender CREATEROLE; CREATE ROLE staff; CREATE ROLE guest; CREATE TABLE lent (a int, b int); CREATE TYPE mood AS ENUM ();
	GRANT staff TO lender WITH ADMIN OPTION; GRANT SELECT, UPDATE ON lent TO lender WITH GRANT OPTION; GRANT USAGE ON TYPE mood TO lender WITH GRANT OPTION;
	GRANT CREATE ON DATABASE postgres TO lender WITH GRANT OPTION; GRANT SET ON PARAMETER log_statement TO lender WITH GRANT OPTION;
	GRANT CREATE ON TABLESPACE pg_default TO lender WITH GRANT OPTION;
	SET ROLE lender; GRANT staff TO guest; GRANT SELECT, UPDATE (b) ON lent TO guest; GRANT USAGE ON TYPE mood TO guest; GRANT CREATE ON DATABASE postgres TO guest;
	GRANT SET ON PARAMETER log_statement TO guest; GRANT CREATE ON TABLESPACE pg_default TO guest; RESET ROLE; ALTER ROLE lender SUPERUSER`

const grantorsSQL = `SELECT string_agg(line, E'\n' ORDER BY line) FROM (
	SELECT place || item FROM (SELECT 'table ', relacl FROM pg_class WHERE relname = 'lent' UNION ALL SELECT 'column ', attacl FROM pg_attribute WHERE attrelid = 'lent'::regclass
		UNION ALL SELECT 'type ', typacl FROM pg_type UNION ALL SELECT 'database ', datacl FROM pg_database WHERE datname = current_database()
		UNION ALL SELECT 'parameter ', paracl FROM pg_parameter_acl UNION ALL SELECT 'tablespace ', spcacl FROM pg_tablespace) a (place, acl), unnest(acl::text[]) item
	UNION ALL SELECT concat_ws(' ', pg_describe_object(classid, objid, objsubid), refobjid::regrole) FROM pg_shdepend
		WHERE deptype = 'a' AND dbid = (SELECT oid FROM pg_database WHERE datname = current_database()) AND refobjid IN ('lender'::regrole, 'guest'::regrole)
	UNION ALL SELECT concat_ws(' ', member::regrole, admin_option, CASE WHEN to_jsonb(m) ? 'oid' THEN grantor::regrole END) FROM pg_auth_members m
		WHERE roleid = 'staff'::regrole) l (line)`

func TestACopyKeepsEveryGrantor(t *testing.T) {
	p := newPair(t)
	p.exec(p.source, lentPrivileges)
	src, d := p.open(p.source.PgURL())
	dst := p.target(p.dest.PgURL(), d)
	require.NoError(t, dst.Roles(t.Context(), d, func([]string) error { return nil }))
	p.copyAll(src, d)
	_, err := dst.AlignRoles(t.Context(), d)
	require.NoError(t, err)
	want := p.text(p.source, grantorsSQL)
	require.Contains(t, want, "column guest=w/lender")
	require.Equal(t, want, p.text(p.dest, grantorsSQL))
}
