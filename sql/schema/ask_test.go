package schema

import (
	"context"
	"encoding/hex"
	"fmt"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/internal/testutil/testpg"
	"mtm/sql/channel"
)

// answering runs a daemon's desk that looks all the time, until the test ends. It announced itself.
func answering(t *testing.T, daemon *pgx.Conn, answer func(channel.Request) (any, *mtm.Error)) {
	desk := channel.NewDesk(daemon)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	t.Cleanup(func() {
		cancel()
		<-done
	})
	go func() {
		defer close(done)
		for ctx.Err() == nil {
			fresh, err := desk.Look(ctx)
			if err != nil {
				return
			}
			for _, r := range fresh {
				value, failure := answer(r)
				if desk.Answer(ctx, r, value, failure) != nil {
					return
				}
			}
		}
	}()
}

// next looks until a desk has one request.
func next[R any](t *testing.T, look func(context.Context) ([]R, error)) R {
	t.Helper()
	for ctx := testContext(t); ; {
		fresh, err := look(ctx)
		require.NoError(t, err)
		if len(fresh) > 0 {
			require.Len(t, fresh, 1)
			return fresh[0]
		}
	}
}

// asking runs a query aside, and delivers its value, or else the SQLSTATE of its error.
func asking(t *testing.T, conn *pgx.Conn, sql string, args ...any) <-chan string {
	ctx, result := testContext(t), make(chan string, 1)
	go func() {
		var text string
		if err := conn.QueryRow(ctx, sql, args...).Scan(&text); err != nil {
			text = sqlState(err)
		}
		result <- text
	}()
	return result
}

func TestOutcomeIsAskedInAnyTransaction(t *testing.T) {
	conn, daemon := announced(t)
	answering(t, daemon, func(r channel.Request) (any, *mtm.Error) {
		switch requestText(r) {
		case `outcome "mtm-1-7-1"`:
			return "committed", nil
		case `outcome "mtm-16-18446744073709551615-18446744073709551615"`: // the longest
			return "in progress", nil
		case `outcome "mtm-1-7-3"`:
			return "", &mtm.Error{Code: "55000", Msg: "it's 100% refused"}
		case "last_gid null":
			return strings.Repeat("long ", 60), nil
		}
		return "", nil
	})
	_, err := conn.Exec(testContext(t), `CREATE ROLE nobody_ask LOGIN`)
	require.NoError(t, err)
	user := connectWith(t, conn.Config().Database, "nobody_ask")
	_, err = user.Exec(testContext(t), `SET application_name = 'mine'; SET client_min_messages = error;
		SELECT set_config('standard_conforming_strings', 'off', false) WHERE current_setting('server_version_num')::int < 190000`)
	require.NoError(t, err)
	for _, begin := range []string{"BEGIN READ WRITE", "BEGIN READ ONLY", "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY", "BEGIN ISOLATION LEVEL SERIALIZABLE READ ONLY DEFERRABLE"} {
		_, err := user.Exec(testContext(t), begin)
		require.NoError(t, err)
		for range 3 { // the snapshot is old by then
			require.Equal(t, []string{"committed|in progress|"}, query(t, user, `SELECT mtm.outcome('mtm-1-7-1'),
				mtm.outcome('mtm-16-18446744073709551615-18446744073709551615'), mtm.outcome('mtm-1-7-2')`), begin)
		}
		_, err = user.Exec(testContext(t), "COMMIT")
		require.NoError(t, err)
	}
	require.Equal(t, []string{strings.Repeat("long ", 60)}, query(t, user, `SELECT mtm.last_gid()`))
	require.Equal(t, []string{"mine"}, query(t, user, `SHOW application_name`))
	require.Equal(t, []string{""}, query(t, user, `SELECT mtm.outcome(NULL)`))
	refused := func(sql, code string) {
		_, err := user.Exec(testContext(t), sql)
		requireCode(t, err, code)
	}
	refused(`SELECT mtm.outcome('mtm-1-7-3')`, "55000")
	refused(`SELECT mtm.outcome('a''; DROP TABLE x')`, "22023")
	refused(`SELECT mtm.ask('last_gid', NULL)`, "42501")
}

const askOutcome = `SELECT mtm.outcome('mtm-1-1-1')`

// Only the process that has written a request can announce it, only to its receiver, and only once.
func TestAnAnnouncementIsNoRequest(t *testing.T) {
	conn, daemon := announced(t)
	ctx, desk := testContext(t), channel.NewDesk(daemon)
	asker, liar := connectWith(t, conn.Config().Database, "postgres"), connectWith(t, conn.Config().Database, "postgres")
	nothing := func(desk *channel.Desk, why string) {
		fresh, err := desk.Look(ctx)
		require.NoError(t, err)
		require.Empty(t, fresh, why)
	}
	result := asking(t, asker, askOutcome)
	r := next(t, desk.Look)
	name := query(t, conn, `SELECT application_name FROM pg_stat_activity WHERE pid = `+pidText(asker))[0]
	nothing(desk, "it was returned")
	nothing(channel.NewDesk(conn), "it is for another desk")
	sent, err := channel.Fetch(ctx, daemon, r.Address, channel.Gateway)
	require.NoError(t, err)
	require.Nil(t, sent, "it is not for the gateway")

	for _, lie := range []string{"mtm?zzzzzz lies", "mtm?000001 omtm-1-1-1", "mtm?999999 " + name[len(name)-36:], name} {
		mustExec(t, liar, `SET application_name = '`+lie+`'`)
		require.Equal(t, r.PID, next(t, channel.NewDesk(daemon).Look).PID, "a desk that has seen nothing finds only the asker")
	}
	require.NoError(t, desk.Answer(ctx, r, "aborted", nil))
	require.Equal(t, "aborted", <-result)
	mustExec(t, asker, `SET application_name = '`+name+`'`)
	nothing(channel.NewDesk(daemon), "the request has ended")
}

// An answer that came too late for its request is not taken for that of the next one, and does not replace it.
func TestLateAnswerIsForItsQuestionOnly(t *testing.T) {
	conn, daemon := announced(t)
	ctx, desk := testContext(t), channel.NewDesk(daemon)
	asker := connectWith(t, conn.Config().Database, "postgres")
	first := asking(t, asker, askOutcome)
	old := next(t, desk.Look)
	mustExec(t, conn, `SELECT pg_cancel_backend(`+pidText(asker)+`)`)
	require.Equal(t, "57014", <-first)
	late := fmt.Sprintf("%d %s 0 %x", old.PID, old.Mailbox().ID, `{"value": "committed"}`)
	mustExec(t, conn, `SELECT mtm.post('`+old.Mailbox().Name+`', '`+late+`')`)

	second := asking(t, asker, askOutcome)
	fresh := next(t, desk.Look)
	require.NoError(t, desk.Answer(ctx, old, "in progress", nil))
	require.Equal(t, []string{late + "\n"}, query(t, conn, `SELECT pg_read_file(mtm.mailbox_file('`+old.Mailbox().Name+`'))`))
	require.NoError(t, desk.Answer(ctx, fresh, "aborted", nil))
	require.Equal(t, "aborted", <-second)
	require.Equal(t, []string{"1"}, query(t, conn, `SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = `+pidText(daemon)))
}

func TestSizesAreBounded(t *testing.T) {
	conn, daemon := announced(t)
	// The request is made by hand, so that nobody gives up while a busy machine encodes the answer.
	const id = "0f8fad5b-d9cb-469f-a165-70867728950e"
	box, asker := query(t, conn, `SELECT mtm.own_mailbox()`)[0], pidText(conn)+" "+id
	mustExec(t, conn, fmt.Sprintf(`SELECT mtm.post('request_%s', '%s %s %x'); SET application_name = 'mtm?%[1]s %[5]s'`, box, asker, pidText(daemon), "{}", id))
	desk := channel.NewDesk(daemon)
	require.NoError(t, desk.Answer(testContext(t), next(t, desk.Look), strings.Repeat("x", channel.MaxContent), nil))
	require.Equal(t, []string{"54000"}, query(t, conn, fmt.Sprintf(`SELECT mtm.await_answer(NULL, mtm.read_line('answer_%s', '%s')) #>> '{error,code}'`, box, asker)))
	mustExec(t, conn, `RESET application_name`)

	answering(t, daemon, func(r channel.Request) (any, *mtm.Error) { return r.Argument, nil })
	require.Equal(t, "54000", <-asking(t, conn, `SELECT mtm.ask('echo', to_jsonb(repeat('x', $1)))::text`, channel.MaxContent))
	long := strings.Repeat("ä\\\"\n", 100_000)
	require.Equal(t, long, <-asking(t, conn, `SELECT mtm.ask('echo', to_jsonb($1::text)) #>> '{}'`, long))
}

// Neither what a crash leaves in a mailbox, nor a client's choice of one, disturbs a request.
func TestMailboxesMayHoldAnything(t *testing.T) {
	conn, daemon := announced(t)
	answering(t, daemon, func(channel.Request) (any, *mtm.Error) { return "aborted", nil })
	own := query(t, conn, `SELECT mtm.own_mailbox()`)[0]
	for _, chosen := range []string{own, "999999", "../x", ""} {
		mustExec(t, conn, `DO $$ DECLARE box text; BEGIN FOREACH box IN ARRAY '{request_, answer_}'::text[] LOOP
			EXECUTE format('COPY (SELECT -1) TO %L (FORMAT binary)', current_setting('data_directory') || '/' || mtm.mailbox_file(box || '`+own+`'));
			END LOOP; END $$; SET mtm.mailbox = '`+chosen+`'`)
		require.Equal(t, []string{"aborted", own}, query(t, conn, askOutcome+`; SHOW mtm.mailbox`))
	}
}

// The disk is filled anew for each session, whose mailboxes do not exist yet.
func TestSparesServeOnAFullDisk(t *testing.T) {
	small := testpg.NewSmallDisk(t, 1<<20)
	require.NoError(t, os.Chmod(string(small), 0o777))
	conn, daemon := announced(t)
	mustExec(t, conn, `CREATE OR REPLACE FUNCTION mtm.mailbox_file(mailbox text) RETURNS text
		RETURN regexp_replace(current_setting('data_directory'), '/[^/]+', '../', 'g') || '`+string(small)+`/' || mailbox`)
	answering(t, daemon, func(r channel.Request) (any, *mtm.Error) {
		if r.Kind == channel.LastGID {
			return strings.Repeat("x", 2<<20), nil
		}
		return "aborted", nil
	})
	require.Equal(t, "aborted", <-asking(t, conn, askOutcome))
	for range 3 {
		small.Fill(t, 0)
		require.Equal(t, "aborted", <-asking(t, connectWith(t, conn.Config().Database, "postgres"), askOutcome))
	}
	require.Equal(t, "53100", <-asking(t, conn, `SELECT mtm.last_gid()`), "the answer does not fit")
	require.Equal(t, "aborted", <-asking(t, conn, askOutcome), "the desk goes on")
}

// requestText is the kind of a request, and its argument as JSON.
func requestText(r channel.Request) string { return string(r.Kind) + " " + string(r.Argument) }

func TestFunctionsAskTheDesk(t *testing.T) {
	conn, daemon := announced(t)
	ctx, desk := testContext(t), channel.NewDesk(daemon)
	asker := connectWith(t, conn.Config().Database, "postgres")
	locks := channel.View[Lock]{Rows: []Lock{{Node: 3, Scope: "cluster"}}}
	sessions := channel.View[Session]{Rows: []Session{{PID: int32(asker.PgConn().PID()), ClientAddr: netip.MustParseAddr("127.0.0.9")}}}
	type exchange struct {
		request string
		answer  any // as Desk.Answer takes it
		failure *mtm.Error
	}
	for _, c := range []struct {
		sql, want string
		talk      []exchange
	}{
		{askOutcome, "committed", []exchange{{request: `outcome "mtm-1-1-1"`, answer: "committed"}}},
		{`SELECT coalesce(mtm.last_gid(), 'none')`, "none", []exchange{{request: "last_gid null", answer: ""}}},
		{`SELECT node || scope FROM mtm.locks`, "3cluster", []exchange{{request: "locks null", answer: locks}}},
		{`SELECT host(client_addr) FROM mtm.sessions`, "127.0.0.9", []exchange{{request: "sessions null", answer: sessions}}},
		{`SELECT mtm.add_node('4=h:1')::text`, "4", []exchange{
			{request: `add_node "4=h:1"`, answer: ""},
			{request: "progress null", answer: channel.JobState{Text: "copying"}},
			{request: "progress null", answer: channel.JobState{Done: true, Text: "4"}},
		}},
		{`SELECT mtm.drop_node(3)::text`, "55000", []exchange{
			{request: "drop_node 3", answer: ""},
			{request: "progress null", failure: &mtm.Error{Code: "55000", Msg: "the operation has failed"}},
		}},
	} {
		result := asking(t, asker, c.sql)
		for _, e := range c.talk {
			r := next(t, desk.Look)
			require.Equal(t, e.request, requestText(r))
			require.NoError(t, desk.Answer(ctx, r, e.answer, e.failure))
		}
		require.Equal(t, c.want, <-result, c.sql)
	}
}

func TestUpgradeRemovesTheEarlierChannels(t *testing.T) {
	conn := newNode(t, 1)
	const earlier = `UPDATE mtm.version SET version = 8; CREATE FUNCTION mtm.ask(text) RETURNS text RETURN $1;
		CREATE OR REPLACE FUNCTION mtm.last_gid() RETURNS text RETURN mtm.ask('l'); CREATE TABLE IF NOT EXISTS mtm.lock_state ()`
	const left = `SELECT to_regprocedure('mtm.ask(text)'), to_regclass('mtm.lock_state')`
	mustExec(t, conn, earlier)
	reader := connectAs(t, conn.Config().Database, "postgres")
	mustExec(t, reader, `BEGIN; TABLE mtm.lock_state`)
	require.NoError(t, Upgrade(testContext(t), conn))
	require.Equal(t, []string{"|mtm.lock_state"}, query(t, conn, left))
	mustExec(t, reader, `COMMIT`)
	mustExec(t, conn, earlier)
	require.NoError(t, Upgrade(testContext(t), conn))
	require.Equal(t, []string{"|"}, query(t, conn, left))
}

func TestNobodyAnswersWithoutADaemon(t *testing.T) {
	conn := newNode(t, 2)
	_, err := conn.Exec(testContext(t), `SELECT mtm.outcome('mtm-1-1-1')`)
	requireCode(t, err, "55000")
	require.ErrorContains(t, err, "its mtmd is not running", "it must not wait for an answer")
}

func requireCode(t *testing.T, err error, code string) {
	t.Helper()
	var pg *pgconn.PgError
	require.ErrorAs(t, err, &pg)
	require.Equal(t, code, pg.Code, pg.Message)
}

func pidText(conn *pgx.Conn) string { return strconv.Itoa(int(conn.PgConn().PID())) }

func TestOtherRolesCannotReadAJob(t *testing.T) {
	conn, daemon := announced(t)
	_, err := conn.Exec(testContext(t), `CREATE ROLE nobody_spy LOGIN`)
	require.NoError(t, err)
	spy, desk := connectWith(t, conn.Config().Database, "nobody_spy"), channel.NewDesk(daemon)
	const secret = "secretsecretsecret"
	result := asking(t, conn, `SELECT mtm.run_job('check_query', to_jsonb($1::text))`, secret)
	for _, want := range []string{`check_query "` + secret + `"`, "progress null"} {
		r := next(t, desk.Look)
		require.Equal(t, want, requestText(r))
		require.Regexp(t, `^mtm\?[0-9]+ `+r.Mailbox().ID+`$`, query(t, spy, `SELECT application_name FROM pg_stat_activity WHERE pid = `+pidText(conn))[0])
		for _, sql := range []string{`mtm.read_line('%s', '')`, `mtm.has_line('%s', '')`, `mtm.post('%s', '')`, `mtm.write_line('%s', '')`,
			`mtm.await_answer('%s', NULL)`, `mtm.request(0, '%s', NULL)`, `pg_read_file('pg_stat_tmp/mtm_%s')`} {
			require.Equal(t, "42501", <-asking(t, spy, `SELECT `+fmt.Sprintf(sql, r.Mailbox().Name)), sql)
		}
		require.NoError(t, desk.Answer(testContext(t), r, channel.JobState{Done: true, Text: secret}, nil))
	}
	require.Equal(t, secret, <-result)
	require.Equal(t, []string{"0|"}, query(t, conn, `SELECT count(*), current_setting('mtm.line') FROM pg_ls_dir('pg_stat_tmp') name
		WHERE position('`+hex.EncodeToString([]byte(secret))+`' IN pg_read_binary_file('pg_stat_tmp/' || name)) > 0`), "nothing stays")
}
