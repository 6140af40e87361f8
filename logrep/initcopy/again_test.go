package initcopy

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/compare/rowdigest"
)

func TestOnlyBucketsThatDifferComeAgain(t *testing.T) {
	have, err := readDigest(strings.NewReader("1\t3\t10\t-4\n2\t1\t5\t5\n7\t1\t9\t9\n"))
	require.NoError(t, err)
	want, err := readDigest(strings.NewReader("1\t3\t10\t-4\n2\t1\t5\t6\n9\t1\t9\t9\n"))
	require.NoError(t, err)
	require.Equal(t, []int32{2, 7, 9}, rowdigest.Differing(have, want))
	require.Empty(t, rowdigest.Differing(have, have))
	p := Piece{Table: "t", Columns: "a, b", Only: []int32{2, 7}}
	require.Equal(t, `COPY (SELECT a, b FROM ONLY t WHERE (pg_catalog.hashtextextended((ROW(a, b)::pg_catalog.text COLLATE pg_catalog."C"), 0) `+
		`OPERATOR(pg_catalog.&) 65535::pg_catalog.int8)::pg_catalog.int4 OPERATOR(pg_catalog.=) ANY ('{2,7}'::pg_catalog.int4[])) TO STDOUT`+rawBytes, p.query().direct())
}

// TestImprintIsOfWhatMustBeEqual: each node has numbers of its own in its sequences, and salts in its passwords.
func TestImprintIsOfWhatMustBeEqual(t *testing.T) {
	sequence := func(start int) string {
		return fmt.Sprintf("--\n-- Name: s; Type: SEQUENCE; Schema: public; Owner: x\n--\n\nCREATE SEQUENCE public.s\n    START WITH %d\n    INCREMENT BY 16\n    NO MINVALUE\n    NO MAXVALUE\n    CACHE 1;\n\n", start)
	}
	d := Description{Roles: []Role{{"a", "CREATE ROLE a WITH LOGIN PASSWORD 'SCRAM$1'"}, {"b", "CREATE ROLE b"}}}
	other := Description{Roles: []Role{{"b", "CREATE ROLE b"}, {"a", "CREATE ROLE a WITH LOGIN PASSWORD 'SCRAM$2'"}}}
	require.Equal(t, imprint(d, sequence(1), dumped), imprint(other, sequence(2), dumped))
	other.Roles[1].SQL = "CREATE ROLE a WITH NOLOGIN"
	require.NotEqual(t, imprint(d, dumped), imprint(other, dumped))
	require.NotEqual(t, imprint(d, dumped), imprint(d, strings.Replace(dumped, "DEFAULT 1", "DEFAULT 2", 1)))
	d.Pieces, other = []Piece{{Table: "v", View: true, First: true}}, d
	require.NotEqual(t, imprint(d, dumped), imprint(other, dumped), "a view without rows")
}

// FuzzReadDigest: another node wrote it.
func FuzzReadDigest(f *testing.F) {
	f.Add("1\t3\t10\t-4\n65535\t1\t5\t5\n")
	f.Add("65536\t1\t1\t1\n")
	f.Fuzz(func(t *testing.T, text string) {
		d, err := readDigest(strings.NewReader(text))
		if err != nil {
			return
		}
		require.LessOrEqual(t, len(d), buckets)
		require.Empty(t, rowdigest.Differing(d, d))
		require.True(t, slices.IsSorted(rowdigest.Differing(d, nil)))
	})
}
