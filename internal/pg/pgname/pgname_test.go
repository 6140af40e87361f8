package pgname_test

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/pg/pgname"
	"mtm/internal/testutil/testpg"
)

var server = &testpg.Server{}

func TestMain(m *testing.M) { testpg.Main(m, nil, server) }

func connect(t *testing.T) *pgx.Conn {
	require.NoError(t, server.Exec("postgres", "DROP DATABASE IF EXISTS names WITH (FORCE)", "CREATE DATABASE names TEMPLATE template0 ENCODING UTF8 LOCALE 'C'"))
	db, err := pgx.Connect(t.Context(), server.DSN("names"))
	require.NoError(t, err)
	return db
}

// randomWord writes a name, with or without quotes. Go would fold the letters Ä, İ and K (the Kelvin sign), and PostgreSQL does not.
func randomWord(r *rand.Rand) string {
	letters, quoted := []string{"a", "Z", "_", "Ä", "ä", "İ", "\u212a", "ſ", "表"}, r.IntN(2) == 0
	if quoted {
		letters = append(letters, `""`, ",", " ", ".", "'", `\`, "\n", "$user")
	}
	word := "N"
	for range []int{0, 1, 3, 40}[r.IntN(4)] {
		word += letters[r.IntN(len(letters))]
	}
	if quoted {
		return `"` + word + `"`
	}
	return word
}

func TestAWordIsReadAsByParseIdent(t *testing.T) {
	db, r := connect(t), rand.New(rand.NewPCG(1, 2)) //nolint:gosec // the words must repeat
	for range 1000 {
		var whole, cut string
		word := randomWord(r)
		require.NoError(t, db.QueryRow(t.Context(), "SELECT n, n::name FROM unnest(parse_ident($1)) n", word).Scan(&whole, &cut), word)
		require.Equal(t, whole, pgname.Read(word), word)
		require.Equal(t, cut, pgname.Clip(whole), word)
		require.Equal(t, pgname.Fold(word) == pgname.Fold(whole), pgname.SameFolded(word, whole), word)
	}
}

func TestAListIsReadAsByCurrentSchemas(t *testing.T) {
	db, r := connect(t), rand.New(rand.NewPCG(3, 4)) //nolint:gosec // the lists must repeat
	blank := func() string { return []string{"", " ", "\t\n "}[r.IntN(3)] }
	for range 200 {
		var items, schemas, read []string
		for range r.IntN(5) {
			word := randomWord(r)
			_, err := db.Exec(t.Context(), "CREATE SCHEMA IF NOT EXISTS "+word)
			require.NoError(t, err, word)
			items = append(items, blank()+word+blank())
		}
		path := strings.Join(items, ",")
		require.NoError(t, db.QueryRow(t.Context(), "SELECT current_schemas(false)::text[] FROM set_config('search_path', $1, true)", path).Scan(&schemas), path)
		for _, name := range pgname.Names(path) {
			if name = pgname.Clip(name); !slices.Contains(read, name) {
				read = append(read, name)
			}
		}
		require.True(t, slices.Equal(schemas, read), "%q: PostgreSQL reads %q, not %q", path, schemas, read)
	}
}

func TestFilesKeepTheirCaseAndBlanks(t *testing.T) {
	require.Equal(t, []string{"/My Dir/a", `b,"c`, ""}, pgname.Files(` /My Dir/a ,"b,""c",, ""`))
	require.Equal(t, []string{`"open,x`}, pgname.Files(`"open,x`))
}

func TestBytesThatAreNotUTF8Stay(t *testing.T) {
	require.Equal(t, "caf\xe9", pgname.Read("CAF\xe9"))
}
