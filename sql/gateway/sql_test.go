package gateway

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/internal/testutil/testpg"
	"mtm/internal/testutil/testsize"
)

// psql runs a script by psql, straight or through the gateway.
func psql(t testing.TB, port int, script string) string {
	cmd := exec.Command(testpg.Program("psql"), "-X", "-h", "127.0.0.1", "-p", fmt.Sprint(port), "-U", "postgres", "-d", "postgres", "-f", "-")
	cmd.Stdin = strings.NewReader(script)
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, string(out))
	return process.ReplaceAllString(string(out), "PID")
}

var process = regexp.MustCompile(`PID \d+`)

// TestPsqlSeesPostgreSQL runs scripts on PostgreSQL and through the gateway: what psql prints must be the same.
func TestPsqlSeesPostgreSQL(t *testing.T) {
	testsize.Long(t)
	h := start(t)
	for name, script := range map[string]string{
		"autocommit": "insert into t values (1, 'a') returning *; select * from t; update t set v = 'b'; delete from t where id = 5;\n" +
			"insert into t values (1, 'dup');\nselect * from nowhere;\nselekt;\ninsert into t values (;\ninsert into t\n;\n",
		"blocks": "begin; insert into t values (1, 'a'); savepoint s; insert into t values (1, 'b'); rollback to s; commit;\n" +
			"select * from t;\nbegin; select 1/0; select 1; commit;\nselect * from t; commit; rollback; end;\n" +
			"begin read only; insert into t values (2, 'x'); rollback; begin; begin; set transaction read only; insert into t values (2, 'x'); rollback;\n",
		"strings": `insert into t values (1, 'a')\; insert into t values (2, 'b')\; select count(*) from t;
insert into t values (3, 'a')\; insert into t values (1, 'b')\; select count(*) from t;
select count(*) from t;
begin\; insert into t values (4, 'c')\; commit\; insert into t values (5, 'c')\; select * from t order by 1;
insert into t values (6, 'c')\; rollback\; select count(*) from t;
insert into t values (7, 'c')\; begin\; insert into t values (8, 'd');
commit;
select count(*) from t;
select 1\; select 2\; selekt 3;
select 1\; begin\; select 'ä'\; select nope;
rollback;
create table z (a int)\; insert into z values (1)\; select * from z\; drop table z;
`,
		"chain": "begin isolation level repeatable read; insert into t values (1, 'a'); commit and chain; show transaction_isolation;\n" +
			"insert into t values (2, 'b'); rollback and chain; show transaction_isolation; commit; select * from t; show transaction_isolation;\n" +
			"begin isolation level repeatable read; insert into t values (7, 'a'); commit and chain; select 1/0; commit and chain; show transaction_isolation; show transaction_read_only; insert into t values (8, 'a'); commit;\n" +
			"begin; select 1/0; rollback and chain; insert into t values (9, 'a'); commit; select 1\\; savepoint s\\; select 2;\nselect 1\\; commit and chain\\; select 2;\n" +
			"begin; insert into t values (10, 'a'); set transaction read only; commit and chain; show transaction_read_only; insert into t values (11, 'a'); commit;\n" +
			"begin; declare c cursor with hold for select 1; commit and chain; show transaction_read_only; fetch c; insert into t values (12, 'a'); commit; select * from t;\n" +
			"create index concurrently ti on t (v); begin; drop index concurrently ti; rollback; drop index concurrently ti;\n" +
			"begin isolation level repeatable read\\; insert into t values (3, 'a')\\; commit and chain\\; show transaction_isolation\\; commit;\n",
		"guard": "show default_transaction_read_only; show transaction_read_only; select current_setting('transaction_read_only');\n" +
			"begin; show transaction_read_only; show default_transaction_read_only; commit;\n" +
			"set default_transaction_read_only = on; show default_transaction_read_only; insert into t values (1, 'x'); begin read write; insert into t values (1, 'x'); commit;\n" +
			"set default_transaction_read_only = off; insert into t values (2, 'x'); show transaction_read_only;\n" +
			"set session characteristics as transaction read only; insert into t values (3, 'x'); reset default_transaction_read_only; insert into t values (4, 'x');\n" +
			"discard all; insert into t values (5, 'x'); select * from t; deallocate all; insert into t values (6, 'y');\n" +
			"set default_transaction_read_only = on; discard all; insert into t values (7, 'y'); set session characteristics as transaction read only; reset all; insert into t values (8, 'y');\n" +
			"begin; set default_transaction_read_only = on; rollback; insert into t values (9, 'y'); begin; set default_transaction_read_only = on; select 1/0; commit; insert into t values (10, 'y');\n" +
			"begin; set default_transaction_read_only = on; insert into t values (11, 'y'); commit; insert into t values (12, 'y'); begin; reset all; rollback; insert into t values (13, 'y');\n" +
			"set default_transaction_read_only to default; insert into t values (14, 'y'); select * from t;\n",
		"ddl": "set mtm.sequence_mode = step;\n" + // only the gateway gives a sequence a head
			"create table d (a serial primary key, b text default 'x');\ninsert into d (b) values ('1'), ('2') returning *;\n" +
			"alter table d add column c int default 5;\nselect * from d;\nbegin; create index on d (c); drop table d; rollback;\n" +
			"create table e as select * from d;\nselect * into f from d; select * from f;\n create view dv as select * from d; create table d (a int);\n" +
			"create function ff() returns int begin atomic; select 1; select 2; end; select ff(); drop function ff();\n" +
			"do $$ begin insert into d (b) values ('do'); end $$; select count(*) from d;\ntruncate d; drop view dv; drop table d, e, f; drop table nowhere;\n",
		"temporary": "create temp table tt (a int); insert into tt values (1), (2); select * from tt; begin; insert into tt values (3); commit; select count(*) from tt;\n" +
			"alter table tt add column b int; create index on tt (a); select * from tt; drop table tt; insert into t values (1, 'x'); create temp view q as select 1; select * from q;\n",
		"cursors": "begin; declare c cursor for select generate_series(1, 5); fetch 2 from c; move 1 in c; fetch all from c; close c; commit;\n" +
			"begin; declare c cursor with hold for select generate_series(1, 5); commit; fetch 2 from c; close c;\n",
		"prepared": "prepare p (int) as insert into t values ($1, 'p'); execute p(1); execute p(2); execute p(1); select * from t; select name from pg_prepared_statements; deallocate p;\n" +
			"begin; execute p(1); rollback; prepare q as select 1; execute q;\n" +
			"prepare r as insert into t values (20, 'r')\\; execute r;\nexecute r; deallocate r\\; execute r;\ndeallocate q\\; delete from t returning id;\n",
		"local": "vacuum t; analyze t; checkpoint; reindex table t; cluster t; begin; vacuum t; rollback; create database dd; drop database dd; alter system set work_mem = '5MB'; alter system reset work_mem;\n" +
			"select 1\\; vacuum t;\n",
		"copy": "copy t from stdin;\n1\ta\n2\tb\n\\.\ncopy t to stdout;\ncopy t from stdin;\n3\ta\n1\tb\n\\.\nselect count(*) from t;\nbegin;\ncopy t from stdin;\n5\tx\n\\.\ncommit;\n" +
			"copy t (id) from stdin;\nnonsense\n\\.\n select count(*) from t; copy (select 1) to stdout; copy (delete from t returning id) to stdout;\ncopy nowhere from stdin;\n",
		"session": "set search_path = pg_catalog; show search_path; reset search_path; listen x; notify x, 'y'; select 1; unlisten x; set time zone 'UTC'; explain (costs off) delete from t; explain (costs off, analyze, timing off, summary off) insert into t values (9, 'e'); lock t; begin; lock t; commit; select * from t for update;\n",
		"gdesc":   "select 1 as a, 'x'::text as b \\gdesc\nselect 'insert into t values (11, ''g'')' \\gexec\nselect * from t \\g\n\\set FETCH_COUNT 2\nselect * from generate_series(1, 5);\ninsert into t select generate_series(100, 110); select count(*) from t;\n",
		"syntax":  "insert into t values (1, 'unterminated);\n select 2';\n select 'a\\'; \n';\nset standard_conforming_strings = off; set escape_string_warning = off; select 'a\\'; commit; --';\n select 'x\\'y';\n",
	} {
		t.Run(name, func(t *testing.T) {
			fresh(t, h)
			want := psql(t, pg.Port, script)
			fresh(t, h)
			require.Equal(t, want, psql(t, h.port, script))
		})
	}
}

// messages decodes, from a slot made by the caller, what a test wrote.
func messages(t *testing.T, h *harness) []string {
	conn := <-h.fake.pool.conns
	defer func() { h.fake.pool.conns <- conn }()
	rows, err := conn.Query(bg, "select data from pg_logical_slot_get_changes('s', null, null)")
	require.NoError(t, err)
	all, err := pgx.CollectRows(rows, pgx.RowTo[string])
	require.NoError(t, err)
	return all
}

func TestStreamCarriesWhatTheOthersNeed(t *testing.T) {
	h := start(t)
	fresh(t, h)
	h.replaceFunction(t, "announce", "(token text, prefix text, content text) returns pg_lsn return pg_logical_emit_message(true, prefix, content)") // unsealed
	_, err := h.fake.pool.Exec(bg, "select pg_create_logical_replication_slot('s', 'test_decoding', false, true)")
	if code(err) == "58P01" {
		t.Skip("test_decoding is not installed")
	}
	require.NoError(t, err)
	defer func() {
		_, err := h.fake.pool.Exec(bg, "select pg_drop_replication_slot('s')")
		require.NoError(t, err)
	}()
	for name, mode := range modes {
		t.Run(name, func(t *testing.T) {
			conn := h.connect(t, mode)
			_, err := conn.Exec(bg, "set search_path = public, pg_temp")
			require.NoError(t, err)
			exec := func(text string, args ...any) string {
				_, err := conn.Exec(bg, text, args...)
				require.NoError(t, err, text)
				return strings.Join(messages(t, h), "\n")
			}
			out := exec("create table dd (a int primary key)")
			require.Contains(t, out, `"text" : "create table dd (a int primary key)"`)
			require.Contains(t, out, `"role" : "postgres"`)
			require.Contains(t, out, `"search_path" : "public, pg_temp"`)
			require.Contains(t, out, "prefix: mtm.ddlend")
			require.Regexp(t, `prefix: mtm, sz: \d+ content:wait=`, out)
			require.Contains(t, out, "PREPARE TRANSACTION 'mtm-1-1-")
			out = exec("insert into dd values ($1)", 1)
			require.Contains(t, out, "INSERT")
			require.NotContains(t, out, "mtm.ddl")
			require.Regexp(t, `prefix: mtm, sz: \d+ content:wait=`, out)
			out = exec("set mtm.wait_peer_commits = off")
			require.NotContains(t, out, "PREPARE")
			require.Regexp(t, `content:wait=off`, exec("insert into dd values ($1)", 2))
			require.NotContains(t, exec("create temp table ddt (a int)"), "PREPARE")
			require.NotContains(t, exec("insert into ddt values ($1)", 2), "PREPARE")
			require.NotContains(t, exec("alter table ddt add b int"), "PREPARE")
			require.Contains(t, exec("alter table dd add b int"), "PREPARE")
			require.NotContains(t, exec("drop table ddt"), "PREPARE")
			require.NotContains(t, exec("select * from dd"), "PREPARE")
			out = exec("drop table dd")
			require.Contains(t, out, `"text" : "drop table dd"`)
		})
	}
}

func TestRefusals(t *testing.T) {
	h := start(t)
	h.run(t, "create function commits() returns int language plpgsql as 'begin commit; return 1; end'", "drop function commits")
	fresh(t, h)
	for name, mode := range modes {
		t.Run(name, func(t *testing.T) {
			conn := h.connect(t, mode)
			for text, want := range map[string]string{
				"prepare transaction 'mtm-1-1-1'": "22023",
				"commit prepared 'mtm-1-1-1'":     "22023",
			} {
				_, err := conn.Exec(bg, text)
				require.Equal(t, want, code(err), text)
				require.Equal(t, byte('I'), conn.PgConn().TxStatus())
			}
			_, err := conn.Exec(bg, "insert into t values (commits())")
			var told *pgconn.PgError
			require.ErrorAs(t, err, &told)
			require.Equal(t, []string{"2D000", "invalid transaction termination"}, []string{told.Code, told.Message})
			require.Contains(t, told.Detail, "inside of CALL or DO")
			require.Contains(t, told.Hint, "once per transaction")
			require.Equal(t, "PL/pgSQL function commits() line 1 at COMMIT", told.Where)
			tx, err := conn.Begin(bg)
			require.NoError(t, err)
			_, err = tx.Exec(bg, "lock pg_class in access exclusive mode")
			require.Equal(t, "0A000", code(err))
			require.Equal(t, byte('E'), conn.PgConn().TxStatus())
			require.NoError(t, tx.Rollback(bg))
			// A node that is not online.
			h.fake.mu.Lock()
			h.fake.refuse = mtm.NotOnline(mtm.StatusRecovery, "catching up")
			h.fake.mu.Unlock()
			_, err = conn.Exec(bg, "select * from t")
			require.Equal(t, "57P03", code(err))
			_, err = conn.Exec(bg, "insert into t values (1, 'x')")
			require.Equal(t, "57P03", code(err))
			var s string
			require.NoError(t, conn.QueryRow(bg, "show server_version").Scan(&s))
			h.fake.mu.Lock()
			h.fake.refuse = nil
			h.fake.mu.Unlock()
			_, err = conn.Exec(bg, "select * from t")
			require.NoError(t, err)
		})
	}
}

func TestConflictsAreRetriedOutsideOfBlocks(t *testing.T) {
	h := start(t, func(c *Config) { c.slowStatement = time.Minute }) // a slow one would run once more
	for name, mode := range modes {
		t.Run(name, func(t *testing.T) {
			fresh(t, h)
			conn := h.connect(t, mode)
			lose := func(n int) {
				h.fake.mu.Lock()
				h.fake.conflict, h.fake.ages = n, nil
				h.fake.mu.Unlock()
			}
			lose(3)
			var id int
			require.NoError(t, conn.QueryRow(bg, "insert into t values ($1, 'x') returning id", 7).Scan(&id))
			require.Equal(t, 7, id)
			require.Len(t, h.fake.ages, 4)
			require.Equal(t, h.fake.ages[0], h.fake.ages[3])
			lose(100)
			_, err := conn.Exec(bg, "insert into t values ($1, 'x')", 8)
			require.Equal(t, "40001", code(err))
			lose(1)
			tx, err := conn.Begin(bg)
			require.NoError(t, err)
			_, err = tx.Exec(bg, "insert into t values ($1, 'x')", 9)
			require.NoError(t, err)
			require.Equal(t, "40001", code(tx.Commit(bg)))
			require.Equal(t, byte('I'), conn.PgConn().TxStatus())
			lose(0)
			require.Equal(t, 1, h.direct(t, "select count(*) from t"))
		})
	}
}

func TestErrorsAtPrepareAreThoseOfCommit(t *testing.T) {
	h := start(t)
	fresh(t, h)
	conn := h.connect(t, pgx.QueryExecModeSimpleProtocol)
	_, err := conn.Exec(bg, "begin; insert into child values (1, 99)")
	require.NoError(t, err)
	_, err = conn.Exec(bg, "commit")
	require.Equal(t, "23503", code(err))
	require.Equal(t, byte('I'), conn.PgConn().TxStatus())
	// Nobody is told that a statement is complete, and then that it is not.
	r := dialRaw(t, h.addr).login()
	for range 3 {
		r.send(&pgproto3.Query{String: "insert into child values (1, 99)"})
		require.Equal(t, []string{"ErrorResponse 23503", "ReadyForQuery I"}, r.until("ReadyForQuery"))
	}
	// A deferred trigger's error tells where it is from.
	direct, err := pgx.Connect(bg, directURL("postgres"))
	require.NoError(t, err)
	defer direct.Close(bg)
	_, err = direct.Exec(bg, `create function refuse() returns trigger language plpgsql as 'begin raise ''refused''; end';
		create constraint trigger refuse after insert on child deferrable initially deferred for each row execute function refuse()`)
	require.NoError(t, err)
	defer direct.Exec(bg, "drop function refuse cascade") //nolint:errcheck // no test needs it
	_, err = conn.Exec(bg, "begin; insert into child values (2, null)")
	require.NoError(t, err)
	_, err = conn.Exec(bg, "commit")
	var refused *pgconn.PgError
	require.ErrorAs(t, err, &refused)
	require.Equal(t, "PL/pgSQL function refuse() line 1 at RAISE", refused.Where)
	// What cannot be prepared, and whose COMMIT may be refused.
	_, err = conn.Exec(bg, "begin isolation level serializable; insert into t values (1, 'x'); notify x")
	require.NoError(t, err)
	_, err = conn.Exec(bg, "commit")
	require.Equal(t, "0A000", code(err))
	_, err = conn.Exec(bg, "begin; notify x")
	require.NoError(t, err)
	_, err = conn.Exec(bg, "commit")
	require.NoError(t, err)
	require.Equal(t, 0, h.direct(t, "select count(*) from t"))
}

func TestSlowStatementGivesItsPermitBack(t *testing.T) {
	var h *harness
	var asked atomic.Int64
	h = start(t, func(c *Config) {
		c.slowStatement = 5 * time.Millisecond
		c.Cancel = func(pid int32) error {
			if asked.Add(1)%2 == 0 {
				return errors.New("busy") // a cancel request does it
			}
			_, err := h.fake.pool.Exec(bg, fmt.Sprintf("select pg_cancel_backend(%d)", pid))
			return err
		}
	})
	defer func() { require.Greater(t, int(asked.Load()), 1) }()
	fresh(t, h)
	_, err := h.fake.pool.Exec(bg, "insert into t values (1, 'x')")
	require.NoError(t, err)
	for name, mode := range modes {
		t.Run(name, func(t *testing.T) {
			slow := h.Stats().Slow
			blocker, err := pgx.Connect(bg, directURL("postgres"))
			require.NoError(t, err)
			defer blocker.Close(bg)
			_, err = blocker.Exec(bg, "begin; update t set v = 'blocker' where id = 1")
			require.NoError(t, err)
			conn := h.connect(t, mode)
			_, err = conn.Exec(bg, "/* "+name+" */ update t set v = $1 where id = 2", name) // known from now on
			require.NoError(t, err)
			done := later(conn, "/* "+name+" */ update t set v = $1 where id = 1", name)
			require.Eventually(t, func() bool { return h.Stats().Slow > slow && h.fake.permits.Load() == 0 }, time.Minute, time.Millisecond)
			_, err = blocker.Exec(bg, "commit")
			require.NoError(t, err)
			require.NoError(t, <-done)
		})
	}
}

// TestALateCancelRunsNothingTwice: where PostgreSQL logs durations it heeds a cancel request after PREPARE TRANSACTION has succeeded, too.
func TestALateCancelRunsNothingTwice(t *testing.T) {
	h := start(t, func(c *Config) { c.slowStatement = 3 * time.Millisecond })
	// Nothing interrupts the flush of WAL, which takes 30 ms here.
	for setting, value := range map[string]string{"log_min_duration_statement": "0", "commit_delay": "30000", "commit_siblings": "0"} {
		_, err := h.fake.pool.Exec(bg, "alter role postgres set "+setting+" = "+value)
		require.NoError(t, err)
		defer h.fake.pool.Exec(bg, "alter role postgres reset "+setting) //nolint:errcheck // the next test would tell
	}
	_, err := h.fake.pool.Exec(bg, "create table if not exists twice (mode text)")
	require.NoError(t, err)
	for name, mode := range modes {
		t.Run(name, func(t *testing.T) {
			conn := h.connect(t, mode)
			for range 4 { // known from the second on, so it is prepared in the same write
				_, err := conn.Exec(bg, "/* "+name+" */ insert into twice values ($1)", name)
				require.NoError(t, err)
			}
			require.Equal(t, 4, h.direct(t, "select count(*) from twice where mode = '"+name+"'"))
		})
	}
}

func TestClientThatDoesNotReadHoldsNoPermit(t *testing.T) {
	h := start(t, func(c *Config) { c.slowStatement = time.Millisecond })
	fresh(t, h)
	r := dialRaw(t, h.addr).login()
	r.send(&pgproto3.Query{String: "insert into t select i, repeat('x', 10000) from generate_series(1, 0) i returning *"})
	r.until("ReadyForQuery")
	r.send(&pgproto3.Query{String: "insert into t select i, repeat('x', 10000) from generate_series(1, 3000) i returning *"})
	require.Eventually(t, func() bool { return len(h.fake.waitedFor()) > 0 || h.failures() > 0 && h.fake.permits.Load() == 0 }, time.Minute, time.Millisecond)
	names := r.until("ReadyForQuery")
	if h.fake.waitedFor() == nil {
		require.Contains(t, names, "ErrorResponse 40001")
	}
}

func (f *fakeCommits) waitedFor() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.waited
}

func (h *harness) failures() int {
	h.fake.mu.Lock()
	defer h.fake.mu.Unlock()
	return len(h.fake.failed)
}

func TestCancel(t *testing.T) {
	h := start(t)
	fresh(t, h)
	conn := h.connect(t, pgx.QueryExecModeExec)
	ask := func(text string, begun func()) error {
		done := later(conn, text)
		begun()
		require.NoError(t, conn.PgConn().CancelRequest(bg))
		return <-done
	}
	running := func() {
		require.Eventually(t, func() bool {
			return h.direct(t, "select count(*) from pg_stat_activity where query = 'select pg_sleep(100)' and state = 'active'") == 1
		}, time.Minute, time.Millisecond)
	}
	require.Equal(t, "57014", code(ask("select pg_sleep(100)", running)))
	h.fake.mu.Lock()
	h.fake.hold, h.fake.waits = make(chan struct{}), make(chan mtm.GID, 1)
	h.fake.mu.Unlock()
	require.Equal(t, "57014", code(ask("insert into t values (1, 'x')", func() { <-h.fake.waits })))
	require.Equal(t, 0, h.direct(t, "select count(*) from t"))
	h.fake.mu.Lock()
	h.fake.hold, h.fake.waits = nil, nil
	h.fake.onPermit = func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }
	h.fake.mu.Unlock()
	require.Equal(t, "57014", code(ask("insert into t values (1, 'x')", func() {
		require.Eventually(t, func() bool {
			d := h.driverOf(h.onlyPID(t))
			d.mu.Lock()
			defer d.mu.Unlock()
			return d.stopWait != nil
		}, time.Minute, time.Millisecond)
	})))
	h.fake.mu.Lock()
	h.fake.onPermit = nil
	h.fake.mu.Unlock()
	_, err := conn.Exec(bg, "insert into t values (1, 'x')")
	require.NoError(t, err)
}

func TestClientGoneWhileItsCommitWaits(t *testing.T) {
	h := start(t)
	fresh(t, h)
	h.fake.mu.Lock()
	h.fake.hold, h.fake.waits = make(chan struct{}), make(chan mtm.GID, 1)
	h.fake.mu.Unlock()
	conn := h.connect(t, pgx.QueryExecModeExec)
	go conn.Exec(bg, "insert into t values (1, 'x')")
	gid := <-h.fake.waits
	require.NoError(t, conn.PgConn().Conn().Close())
	<-h.fake.cancelOf(gid)
	require.Eventually(t, func() bool { return h.Stats().Sessions == 0 }, time.Minute, time.Millisecond)
	require.Equal(t, 0, h.direct(t, "select count(*) from t"))
}

func TestWhoWaitsForAPermitIsNoObstacle(t *testing.T) {
	h := start(t)
	fresh(t, h)
	cause := mtm.Conflict("a transaction of node 2 was first")
	conn := h.connect(t, pgx.QueryExecModeExec)
	asked := make(chan struct{})
	h.fake.mu.Lock()
	h.fake.onPermit = func(ctx context.Context) error { close(asked); <-ctx.Done(); return ctx.Err() }
	h.fake.mu.Unlock()
	for _, sql := range []string{"begin", "insert into t values (1, 'x')"} {
		_, err := conn.Exec(bg, sql)
		require.NoError(t, err)
	}
	done := later(conn, "commit")
	<-asked
	require.True(t, h.Doom(int32(conn.PgConn().PID()), Rival{Cause: cause}))
	require.Equal(t, "40001", code(<-done))
	h.fake.mu.Lock()
	h.fake.onPermit = nil
	h.fake.mu.Unlock()
	require.Equal(t, byte('I'), conn.PgConn().TxStatus())
	_, err := conn.Exec(bg, "insert into t values (2, 'x')")
	require.NoError(t, err)
	require.Equal(t, 1, h.direct(t, "select count(*) from t"))
}

// TestAPrepareThatWaitsGivesWay: its deferred foreign key waits for a client who idles. A single statement is tried again.
func TestAPrepareThatWaitsGivesWay(t *testing.T) {
	testsize.Long(t)
	h := start(t)
	fresh(t, h)
	idle := direct(t)
	_, err := idle.Exec(bg, "insert into t values (1, 'x')")
	require.NoError(t, err)
	for name, mode := range modes {
		t.Run(name, func(t *testing.T) {
			_, err := idle.Exec(bg, "begin; select from t where id = 1 for update")
			require.NoError(t, err)
			conn := h.connect(t, mode)
			pid := int32(conn.PgConn().PID())
			waits := fmt.Sprintf("select count(*) from pg_stat_activity where pid = %d and wait_event_type = 'Lock'", pid)
			for _, end := range []func(){h.EndStuck, func() { h.Doom(pid, Rival{Cause: errStuck}) }} {
				_, err := conn.Exec(bg, "begin")
				require.NoError(t, err)
				_, err = conn.Exec(bg, "insert into child values (1, 1)")
				require.NoError(t, err)
				done := later(conn, "commit")
				require.Eventually(t, func() bool { return h.direct(t, waits) == 1 }, time.Minute, time.Millisecond)
				require.Eventually(t, func() bool { end(); return len(done) > 0 }, time.Minute, 10*time.Millisecond)
				require.Equal(t, "40001", code(<-done))
				require.Equal(t, byte('I'), conn.PgConn().TxStatus())
			}
			const insert = "insert into child select 1, max(id) from t where id = $1"
			_, err = conn.Exec(bg, insert, 0) // known from now on
			require.NoError(t, err)
			_, err = conn.Exec(bg, "delete from child")
			require.NoError(t, err)
			retried := h.Stats().Retried
			done := later(conn, insert, 1)
			require.Eventually(t, func() bool { h.EndStuck(); return h.Stats().Retried > retried }, time.Minute, 10*time.Millisecond)
			_, err = idle.Exec(bg, "rollback")
			require.NoError(t, err)
			require.NoError(t, <-done)
			_, err = conn.Exec(bg, "delete from child")
			require.NoError(t, err)
		})
	}
}

// direct connects to PostgreSQL itself.
func direct(t testing.TB) *pgx.Conn {
	conn, err := pgx.Connect(bg, directURL("postgres"))
	require.NoError(t, err)
	t.Cleanup(func() { conn.Close(bg) })
	return conn
}

func TestResultsOfAnySize(t *testing.T) {
	testsize.Long(t)
	h := start(t)
	for name, mode := range modes {
		t.Run(name, func(t *testing.T) {
			fresh(t, h)
			conn := h.connect(t, mode)
			var s string
			require.NoError(t, conn.QueryRow(bg, "select repeat('x', $1::int)", 5_000_000).Scan(&s))
			require.Len(t, s, 5_000_000)
			_, err := conn.Exec(bg, "insert into t values ($1, $2)", 1, s[:3_000_000])
			require.NoError(t, err)
			require.Equal(t, 3_000_000, h.direct(t, "select length(v) from t"))
			_, err = conn.Exec(bg, "update t set v = v || $1 where id = $2 returning v", s[:1000], 1)
			require.NoError(t, err)
			_, err = conn.Exec(bg, "select $1", s[:70_000])
			require.NoError(t, err)
			rows, err := conn.Query(bg, "select generate_series(1, 200000)")
			require.NoError(t, err)
			n := 0
			for rows.Next() {
				n++
			}
			require.NoError(t, rows.Err())
			require.Equal(t, 200_000, n)
		})
	}
}

func TestStatementsLongerThanTheLexerReads(t *testing.T) {
	h := start(t)
	fresh(t, h)
	conn := h.connect(t, pgx.QueryExecModeSimpleProtocol)
	long := strings.Repeat("x", 5<<20)
	for i, text := range []string{"insert into t values (1, '" + long + "')", "begin", "insert into t values (2, '" + long + "')", "commit"} {
		tag, err := conn.Exec(bg, text)
		require.NoError(t, err, i)
		require.Equal(t, []string{"INSERT 0 1", "BEGIN", "INSERT 0 1", "COMMIT"}[i], tag.String())
	}
	require.EqualValues(t, 2, h.Stats().Prepared)
	require.Equal(t, 10<<20, h.direct(t, "select sum(length(v)) from t"))
	res, err := conn.PgConn().Exec(bg, "select '"+long+"'").ReadAll()
	require.NoError(t, err)
	require.Len(t, res[0].Rows[0][0], 5<<20)
	_, err = conn.Exec(bg, "insert into t values (3, '"+long+"'); commit")
	require.Equal(t, "42601", code(err))
	_, err = conn.Exec(bg, "insert into t values (1, '"+long+"')")
	require.Equal(t, "23505", code(err))
	require.Equal(t, 2, h.direct(t, "select count(*) from t"))
	_, err = conn.Exec(bg, "begin")
	require.NoError(t, err)
	_, err = conn.Exec(bg, "insert into t values (x, '"+long+"')")
	require.Equal(t, "42703", code(err))
}

func TestPgbench(t *testing.T) {
	testsize.Long(t)
	h := start(t)
	args := []string{"-h", "127.0.0.1", "-p", fmt.Sprint(h.port), "-U", "postgres", "postgres"}
	out, err := exec.Command(testpg.Program("pgbench"), append([]string{"-i", "-s", "1"}, args...)...).CombinedOutput()
	require.NoError(t, err, string(out))
	for _, mode := range []string{"simple", "extended", "prepared"} {
		for _, script := range []string{"tpcb-like", "select-only"} {
			out, err = exec.Command(testpg.Program("pgbench"), append([]string{"-n", "-M", mode, "-b", script, "-c", "4", "-t", "20"}, args...)...).CombinedOutput()
			require.NoError(t, err, string(out))
			require.Contains(t, string(out), "number of failed transactions: 0")
		}
	}
	require.Equal(t, 3*80, h.direct(t, "select count(*) from pgbench_history"))
	require.Equal(t, 0, h.direct(t, "select (select sum(abalance) from pgbench_accounts) - (select sum(delta) from pgbench_history)"))
	psql(t, h.port, "drop table pgbench_accounts, pgbench_branches, pgbench_tellers, pgbench_history")
}

// What PostgreSQL cannot prepare is held open by its session, in every protocol, and commits as any other.
func TestWhatCannotBePreparedIsHeldOpen(t *testing.T) {
	h := start(t)
	fresh(t, h)
	held := func() (n int) {
		h.fake.held.Range(func(any, any) bool { n++; return true })
		return n
	}
	conn := h.connect(t, pgx.QueryExecModeSimpleProtocol)
	exec := mustExec(t, conn)
	for i, sql := range []string{
		"notify x", "listen x", "create temp table tt (a int) on commit drop", "declare c cursor with hold for select 1",
		"select pg_export_snapshot()", "do $$begin create temp table deep (a int) on commit drop; end$$; declare d cursor with hold for select 1",
	} {
		exec("begin")
		exec(sql)
		exec(fmt.Sprintf("insert into t values (%d, 'x')", i))
		exec("commit")
		require.Equal(t, i+1, held(), sql)
	}
	exec("fetch c") // what belongs to the session stays
	exec("insert into t values (100, 'x')")
	require.Equal(t, 6, held(), "what can be prepared is")

	ext := h.connect(t, pgx.QueryExecModeExec)
	tx, err := ext.Begin(bg)
	require.NoError(t, err)
	_, err = tx.Exec(bg, "insert into t values (200, $1)", "x")
	require.NoError(t, err)
	_, err = tx.Exec(bg, "select pg_notify('x', $1)", "y")
	require.NoError(t, err)
	require.NoError(t, tx.Commit(bg))
	require.Equal(t, 7, held())
	// Deferred constraints are checked before anybody hears of it.
	exec("begin; notify x; insert into child values (1, 99)")
	_, err = conn.Exec(bg, "commit")
	require.Equal(t, "23503", code(err))
	require.Equal(t, 7, held())
	require.Equal(t, byte('I'), conn.PgConn().TxStatus())
	require.Equal(t, 8, h.direct(t, "select count(*) from t"))
}

// TestTriggerThatNotifies: a session that does not know of it yet sends PREPARE along with a statement that the node has seen.
func TestTriggerThatNotifies(t *testing.T) {
	h := start(t)
	for _, sql := range []string{
		"create table told (id int)",
		"create function tells() returns trigger language plpgsql as $$ begin perform pg_notify('x', 'y'); return new; end $$",
		"create trigger tells before insert on told for each row execute function tells()",
	} {
		_, err := h.fake.pool.Exec(bg, sql)
		require.NoError(t, err)
	}
	defer h.fake.pool.Exec(bg, "drop table told; drop function tells")
	want := 0
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeSimpleProtocol, pgx.QueryExecModeExec} {
		for range 3 {
			_, err := h.connect(t, mode).Exec(bg, "insert into told values (1)")
			require.NoError(t, err)
			want++
			require.Equal(t, want, h.direct(t, "select count(*) from told"))
		}
	}
}

// TestOurStatementsThatFailAreTold: whatever becomes of what the gateway runs beside a client's statement (a cancel request can hit it), he is told,
// at once, and nothing is half done. Here it fails because the client deallocated it.
func TestOurStatementsThatFailAreTold(t *testing.T) {
	h := startUnaware(t)
	fresh(t, h)
	failed := "ErrorResponse 26000"
	query := func(text string) *pgproto3.Query { return &pgproto3.Query{String: text} }
	insert := parse("", "insert into t values (2, 'x')")
	create := parse("", "create table never (a int)")
	cases := map[string]struct {
		which string
		begin string
		send  []pgproto3.FrontendMessage
		want  []string // what comes, up to the error
	}{
		"DDL":                   {"_mtm_begin", "", []pgproto3.FrontendMessage{create, bind, execute, sync_}, nil},
		"pipeline with DDL":     {"_mtm_begin", "", []pgproto3.FrontendMessage{insert, bind, execute, create, bind, execute, sync_}, nil},
		"before Sync":           {"_mtm_begin", "", []pgproto3.FrontendMessage{insert, bind, execute, flush}, nil},
		"COPY":                  {"_mtm_begin", "", []pgproto3.FrontendMessage{parse("", "copy t from stdin"), bind, execute, sync_}, nil},
		"DDL in a block":        {"_mtm_ddl", "begin", []pgproto3.FrontendMessage{create, bind, execute, sync_}, []string{"ParseComplete", "BindComplete"}},
		"end of DDL in a block": {"_mtm_ddl_end", "begin", []pgproto3.FrontendMessage{create, bind, execute, sync_}, []string{"ParseComplete", "BindComplete", "CommandComplete CREATE TABLE"}},
		"DDL as a Query":        {"_mtm_ddl", "begin", []pgproto3.FrontendMessage{query("create table never (a int)")}, nil},
		"end of DDL as a Query": {"_mtm_ddl_end", "begin", []pgproto3.FrontendMessage{query("create table never (a int)")}, []string{"CommandComplete CREATE TABLE"}},
		"a Query that fails":    {"_mtm_ddl_end", "begin", []pgproto3.FrontendMessage{query("create table t (a int)")}, nil},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			r := dialRaw(t, h.addr).login()
			// So that the session has them.
			for _, sql := range []string{"create table never (a int)", "drop table never", "deallocate " + c.which, c.begin} {
				r.send(query(sql))
				r.until("ReadyForQuery")
			}
			r.send(c.send...)
			want := append(slices.Clip(c.want), failed)
			if name == "a Query that fails" {
				want = []string{"ErrorResponse 42P07"}
			}
			require.Equal(t, want, r.until("ErrorResponse"))
			if name == "before Sync" {
				r.send(sync_)
			}
			state := "ReadyForQuery I"
			if c.begin != "" {
				state = "ReadyForQuery E"
			}
			require.Equal(t, []string{state}, r.until("ReadyForQuery"))
			r.send(query("rollback"))
			r.until("ReadyForQuery")
			r.send(query("insert into t values (1, 'x')"), query("delete from t"))
			require.Equal(t, "CommandComplete INSERT 0 1", r.until("ReadyForQuery")[0])
			require.Equal(t, "CommandComplete DELETE 1", r.until("ReadyForQuery")[0])
			require.Equal(t, 0, h.direct(t, "select count(*) from pg_class where relname = 'never'"))
		})
	}
	t.Run("the guard", func(t *testing.T) {
		fresh(t, h)
		r := dialRaw(t, h.addr).login()
		plain := h.Stats().Prepared
		for range 2 {
			r.send(query("set default_transaction_read_only = off"))
			r.until("ReadyForQuery")
			r.send(query("deallocate _mtm_guard_on"))
			r.until("ReadyForQuery")
		}
		r.send(query("set default_transaction_read_only = off"))
		r.until("ReadyForQuery")
		r.send(query("select writes()"))
		r.until("ReadyForQuery")
		require.Equal(t, 1, h.direct(t, "select count(*) from t"))
		require.Equal(t, plain+1, h.Stats().Prepared, "it was committed on this node only")
	})
	t.Run("the rollback of ours", func(t *testing.T) {
		fresh(t, h)
		r := dialRaw(t, h.addr).login()
		duplicate := query("insert into t values (1, 'x'), (1, 'x')")
		for range 2 {
			r.send(duplicate)
			require.Equal(t, []string{"ErrorResponse 23505", "ReadyForQuery I"}, r.until("ReadyForQuery"))
			r.send(query("deallocate _mtm_rollback"))
			r.until("ReadyForQuery")
		}
		r.send(duplicate)
		require.Equal(t, []string{"ErrorResponse 23505", "ReadyForQuery I"}, r.until("ReadyForQuery"))
		r.send(query("insert into t values (1, 'x')"))
		require.Equal(t, []string{"CommandComplete INSERT 0 1", "ReadyForQuery I"}, r.until("ReadyForQuery"))
	})
}

// What fails of what the gateway runs beside a client's statement, he is told.
func TestFailuresOfOursAreTold(t *testing.T) {
	h := start(t)
	h.run(t, "alter function mtm.note_roles rename to aside", "alter function mtm.aside rename to note_roles")
	const do = "do $$ begin create role never; end $$"
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeSimpleProtocol, pgx.QueryExecModeExec} {
		conn := h.connect(t, mode)
		refused := func(sql string) {
			t.Helper()
			_, err := conn.Exec(bg, sql)
			require.Equal(t, "42883", code(err), "%v: %s", mode, sql)
		}
		refused(do)
		_, err := conn.Exec(bg, "begin")
		require.NoError(t, err)
		refused(do)
		_, err = conn.Exec(bg, "select 1")
		require.Equal(t, "25P02", code(err))
		_, err = conn.Exec(bg, "rollback")
		require.NoError(t, err)
		if mode == pgx.QueryExecModeSimpleProtocol {
			refused("select 1; " + do + "; select 2")
			refused("begin; " + do + "; commit")
			_, err = conn.Exec(bg, "rollback")
			require.NoError(t, err)
		}
		_, err = conn.Exec(bg, "select 1")
		require.NoError(t, err)
	}
}
