package initcopy

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const dumped = `--
-- PostgreSQL database dump
--

\restrict 1abc

SET statement_timeout = 0;
SET transaction_timeout = 0;

--
-- Name: t; Type: TABLE; Schema: public; Owner: postgres
--

CREATE TABLE public.t (a integer DEFAULT 1);


--
-- Name: f(); Type: FUNCTION; Schema: public; Owner: postgres
--

CREATE FUNCTION public.f() RETURNS integer
    LANGUAGE sql
    BEGIN ATOMIC
 SELECT 1;
 SELECT 2;
END;


--
-- Name: mtm; Type: PUBLICATION; Schema: -; Owner: postgres
--

CREATE PUBLICATION mtm FOR ALL TABLES;


--
-- Name: !mtm_ddl; Type: EVENT TRIGGER; Schema: -; Owner: 
--

CREATE EVENT TRIGGER "!mtm_ddl" ON ddl_command_end EXECUTE FUNCTION mtm.on_ddl();


--
-- PostgreSQL database dump complete
--

\unrestrict 1abc
`

// TestScriptIsSplitByObjects: what psql alone understands is not run, nor what another version set; mtm's own objects are known.
func TestScriptIsSplitByObjects(t *testing.T) {
	kept, err := split(dumped)
	require.NoError(t, err)
	require.Len(t, kept, 2)
	require.Equal(t, "CREATE TABLE public.t (a integer DEFAULT 1);", kept[0].Source)
	require.Contains(t, kept[1].heading, "FUNCTION")
	require.Contains(t, kept[1].Source, "SELECT 2;\nEND;")
	kept, err = split("")
	require.NoError(t, err)
	require.Empty(t, kept)
	_, err = split("SELECT 'cut off")
	require.ErrorIs(t, err, errUnreadable)
	for sql, ours := range map[string]bool{
		"CREATE PUBLICATION mtm2": false, "CREATE TABLE mtm ()": false, `ALTER PUBLICATION "mtm x" ADD TABLE t`: false,
		"COMMENT ON PUBLICATION mtm IS ''": true, "ALTER PUBLICATION mtm ADD TABLE t": true,
	} {
		require.Equal(t, ours, object{lexed: lex(sql)}.ours(), sql)
	}
}

// FuzzSplit: no text in a string constant begins or ends an object.
func FuzzSplit(f *testing.F) {
	f.Add(dumped)
	f.Fuzz(func(t *testing.T, text string) {
		_, _ = split(text)
		if strings.ContainsRune(text, 0) {
			return
		}
		value := "DEFAULT '" + strings.ReplaceAll(text, "'", "''") + "'"
		objects, err := split(strings.Replace(dumped, "DEFAULT 1", value, 1))
		require.NoError(t, err)
		require.Len(t, objects, 2)
		require.Contains(t, objects[0].Source, value)
	})
}

func TestPiecesMeetAndDoNotOverlap(t *testing.T) {
	require.Equal(t, `COPY t (a) TO STDOUT`+rawBytes, Piece{Table: "t", Columns: "a"}.query().direct())
	require.Equal(t, `COPY (SELECT a FROM ONLY t WHERE ctid >= '(0,0)' AND ctid < '(16384,0)') TO STDOUT`+rawBytes, Piece{Table: "t", Columns: "a", To: 16384}.query().direct())
	require.Equal(t, `COPY (SELECT a FROM ONLY t WHERE ctid >= '(16384,0)') TO STDOUT`+rawBytes, Piece{Table: "t", Columns: "a", From: 16384}.query().direct())
}

func TestNoPasswordOnTheCommandLine(t *testing.T) {
	require.Equal(t, "postgres://u@h/db?sslmode=disable", withoutPassword("postgres://u:secret@h/db?sslmode=disable"))
	require.Equal(t, "host=h user=u  dbname=d", withoutPassword(`host=h user=u password='se\'c ret' dbname=d`))
	require.Equal(t, "host=h user=u dbname=d", withoutPassword("host=h user=u dbname=d"))
}
