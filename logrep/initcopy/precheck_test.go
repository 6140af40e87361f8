package initcopy_test

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testsize"
	"mtm/logrep/initcopy"
	"mtm/testcluster"
)

func TestPrechecks(t *testing.T) {
	testsize.Long(t)
	node := testcluster.Start(t, testcluster.Options{Nodes: 1, PostgresOnly: true, Database: "shop", HBA: []string{
		"host all everywhere all scram-sha-256",
		"host shop,template1 unfilled all trust",
		"host shop,postgres,mtm_filling untemplated all trust",
		"host shop confined all trust",
		"host all unfilled,untemplated,confined all reject",
	}}).Node(1)
	p := pair{t: t, source: node}
	const password = `a&b c'd\e=f@g/h?i#j%k:é`
	p.exec(node, `CREATE ROLE everywhere SUPERUSER LOGIN PASSWORD $$`+password+`$$; CREATE ROLE unfilled SUPERUSER LOGIN;
		CREATE ROLE untemplated SUPERUSER LOGIN; CREATE ROLE confined SUPERUSER LOGIN; CREATE TABLE orders (id int)`)
	port := node.ConnectPg().Config().Port
	as := func(role string) string { return fmt.Sprintf("host=127.0.0.1 port=%d dbname=shop user=%s", port, role) }

	t.Run("pg_dump gets any password", func(t *testing.T) {
		p := pair{t: t}
		escaped := strings.ReplaceAll(url.QueryEscape(password), "+", "%20")
		for _, dsn := range []string{
			as("everywhere") + " password=" + strings.NewReplacer(`\`, `\\`, ` `, `\ `).Replace(password) + " sslmode=disable",
			fmt.Sprintf("postgres://everywhere:%s@127.0.0.1:%d/shop", escaped, port),
			fmt.Sprintf("postgres://everywhere@127.0.0.1:%d/shop?password=%s&sslmode=disable", port, escaped),
		} {
			src, _ := p.open(dsn)
			require.Contains(t, p.schema(src, initcopy.PreData), "CREATE TABLE public.orders", dsn)
			require.NoError(t, initcopy.TryDump(t.Context(), dsn))
		}
	})
	t.Run("a keyword that only mtmd understands", func(t *testing.T) {
		require.ErrorContains(t, initcopy.TryDump(t.Context(), as("postgres")+" work_mem=8MB"), "work_mem")
	})
	t.Run("a source that cannot be opened is an error", func(t *testing.T) {
		_, err := initcopy.OpenSource(t.Context(), as("everywhere")+" password=wrong")
		require.ErrorContains(t, err, "28P01")
	})
	t.Run("logins", func(t *testing.T) {
		require.NoError(t, initcopy.TryLogins(t.Context(), as("postgres")))
		require.NoError(t, initcopy.TryLogins(t.Context(), as("untemplated")))
		require.ErrorContains(t, initcopy.TryLogins(t.Context(), as("confined")), `database "template1"`)
		require.ErrorContains(t, initcopy.TryLogins(t.Context(), as("unfilled")), `database "mtm_filling"`)
	})
	t.Run("names", func(t *testing.T) {
		pair{t: t}.exec(node, "CREATE DATABASE mtm_before")
		taken, err := initcopy.NamesTaken(t.Context(), as("postgres"))
		require.NoError(t, err)
		require.Equal(t, []string{"mtm_before"}, taken)
	})
	t.Run("needs", func(t *testing.T) {
		pair{t: t}.exec(node, `CREATE TABLE words (w text COLLATE ucs_basic); UPDATE pg_extension SET extname = 'absent';
			UPDATE pg_collation SET collname = 'xx_XX' WHERE oid = (SELECT max(oid) FROM pg_collation WHERE collencoding IN (-1, 6));
			ALTER TABLE words ADD x text COLLATE "xx_XX"`)
		needs, err := initcopy.ReadNeeds(t.Context(), as("postgres"))
		require.NoError(t, err)
		missing, err := needs.Missing(t.Context(), as("postgres")+" dbname=postgres")
		require.NoError(t, err)
		require.Equal(t, []string{"extension absent", `collation "xx_XX"`}, missing)
	})
}
