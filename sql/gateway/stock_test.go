package gateway

import (
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testsize"
)

// vocabulary is what the random sessions of TestAnswersLikePostgreSQL say; %d is a small number.
var vocabulary = []string{
	"begin", "begin", "begin", "begin read only", "begin isolation level repeatable read", "start transaction read write",
	"commit", "commit", "commit", "end", "rollback", "abort", "commit and chain", "rollback and chain",
	"savepoint s", "rollback to s", "release s",
	"insert into t values (%d, 'x')", "insert into t values (%d, 'x')", "insert into t values (%d, 'x') on conflict do nothing",
	"update t set v = v || 'y'", "delete from t where id = %d returning id", "insert into child values (%d, %[1]d)", "truncate child",
	"select count(*) from t", "select id, v from t order by id", "select 1", "table t", "select id from t where id = %d for update",
	"select writes()", "call writes_too()", "do $$ begin insert into t values (1002, 'd'); end $$", "explain (analyze, costs off, timing off, summary off, buffers off) delete from child",
	"with w as (delete from t where id = %d returning 1) select count(*) from w",
	"select 1/0", "select * from missing", "selec", "", "insert into t values (%d, 'x'), (%[1]d, 'x')",
	"show transaction_read_only", "show default_transaction_read_only", "set work_mem = '%d MB'", "set local work_mem = '5MB'", "show work_mem",
	"begin; set transaction read only", "set transaction isolation level serializable", "show transaction_isolation",
	"create table n (a int)", "drop table if exists n", "alter table t alter v set default 'z'",
	"declare c cursor for select id from t order by id", "fetch c", "close c", "lock table t",
	"copy t to stdout", "copy (select 1) to stdout",
	"prepare e as insert into t values (%d, 'e')", "execute e", "deallocate all", "discard all", "set constraints all immediate",
	"select set_config('work_mem', '%d MB', false)", "reset all",
}

// alone has what is not said together with others in one Query: RESET takes away what SHOW is told.
var alone = map[string]bool{"reset all": true}

// said is what a random session sends in one write, and how many answers it waits for.
type said struct {
	ms    []pgproto3.FrontendMessage
	about string
}

// speech makes up what a session says.
func speech(r *rand.Rand) (all []said) {
	text := func() string {
		t := vocabulary[r.IntN(len(vocabulary))]
		if strings.Contains(t, "%") {
			t = fmt.Sprintf(t, 1+r.IntN(4))
		}
		return t
	}
	pick := func(names ...string) string { return names[r.IntN(len(names))] }
	for range 1 + r.IntN(6) {
		if r.IntN(4) == 0 {
			texts := []string{text()}
			for r.IntN(3) == 0 && !alone[texts[0]] {
				if t := text(); !alone[t] {
					texts = append(texts, t)
				}
			}
			q := strings.Join(texts, "; ")
			all = append(all, said{[]pgproto3.FrontendMessage{&pgproto3.Query{String: q}}, "Query " + q})
			continue
		}
		for range 1 + r.IntN(5) {
			var s said
			name, portal := pick("", "", "", "a", "b"), pick("", "", "", "p")
			if name == "" || r.IntN(2) == 0 {
				q := text()
				if q == "discard all" {
					name = "" // by a name it could come into a pipeline later: see below
				}
				s.ms, s.about = append(s.ms, parse(name, q)), fmt.Sprintf("Parse %q %s", name, q)
			}
			if r.IntN(12) == 0 {
				s.ms, s.about = append(s.ms, &pgproto3.Describe{ObjectType: 'S', Name: name}), s.about+"; Describe"
			}
			if r.IntN(15) > 0 {
				s.ms = append(s.ms, &pgproto3.Bind{DestinationPortal: portal, PreparedStatement: name})
				s.about += fmt.Sprintf("; Bind %q %q", portal, name)
				if r.IntN(3) == 0 {
					s.ms, s.about = append(s.ms, &pgproto3.Describe{ObjectType: 'P', Name: portal}), s.about+"; Describe"
				}
				rows := uint32(r.IntN(8) / 7)
				s.ms, s.about = append(s.ms, &pgproto3.Execute{Portal: portal, MaxRows: rows}), s.about+fmt.Sprintf("; Execute %d", rows)
			}
			if r.IntN(3) == 0 {
				s.ms, s.about = append(s.ms, &pgproto3.Close{ObjectType: 'S', Name: name}), s.about+"; Close"
			}
			if strings.Contains(s.about, "discard all") { // not in a block, and a pipeline through the gateway is one
				all = append(all, said{[]pgproto3.FrontendMessage{sync_}, "Sync"}, s, said{[]pgproto3.FrontendMessage{sync_}, "Sync"})
			} else if len(s.ms) > 0 {
				all = append(all, s)
			}
			switch r.IntN(8) {
			case 0:
				all = append(all, said{[]pgproto3.FrontendMessage{flush}, "Flush"})
			case 1, 2:
				all = append(all, said{[]pgproto3.FrontendMessage{sync_}, "Sync"})
			}
		}
		all = append(all, said{[]pgproto3.FrontendMessage{sync_}, "Sync"})
	}
	return all
}

// hear says it all, and lists the answers. After a Flush it waits for what was said to be answered.
func (r *raw) hear(all []said) (answers []string) {
	owed, failed, unit := 0, false, 0
	for i, s := range all {
		if owed += len(s.ms); failed {
			owed = 0 // all is skipped up to Sync
		}
		for _, m := range s.ms {
			r.Frontend.Send(m)
		}
		ends := false
		switch s.ms[0].(type) {
		case *pgproto3.Query, *pgproto3.Sync:
			ends = true
		case *pgproto3.Flush:
			owed = max(owed-1, 0)
		default:
			if i < len(all)-1 {
				continue
			}
			r.Frontend.Send(sync_)
			ends = true
		}
		if err := r.Frontend.Flush(); err != nil {
			return append(answers, err.Error())
		}
		for ends || owed > 0 {
			m, err := r.Frontend.Receive()
			if err != nil {
				return append(answers, err.Error())
			}
			name := fmt.Sprintf("%T", m)[len("*pgproto3."):]
			switch m := m.(type) {
			case *pgproto3.ErrorResponse:
				answers = append(answers[:unit], name+" "+m.Code) // a gateway gives less of what came before
				owed, failed = 0, true
			case *pgproto3.CommandComplete:
				answers = append(answers, name+" "+string(m.CommandTag))
				owed--
			case *pgproto3.ReadyForQuery:
				answers = append(answers, name+" "+string(m.TxStatus))
				owed, ends, failed, unit = 0, false, false, len(answers)
			case *pgproto3.DataRow:
				for _, v := range m.Values {
					name += " " + string(v)
				}
				answers = append(answers, name)
			case *pgproto3.NoticeResponse, *pgproto3.ParameterStatus:
			case *pgproto3.ParameterDescription:
				answers = append(answers, name)
			default:
				answers = append(answers, name)
				owed--
			}
		}
	}
	return answers
}

// stand is where a random session runs: PostgreSQL itself, or a gateway.
type stand struct {
	conn           *pgx.Conn // to its database, straight
	database, addr string
	loses          *fakeCommits // if not nil, every other commit loses, from the first on
}

func (d stand) clear(t *testing.T) {
	for _, text := range []string{"truncate t, child", "drop table if exists n", "alter table t alter v drop default"} {
		_, err := d.conn.Exec(bg, text)
		require.NoError(t, err)
	}
}

// run lets a session say all, and gives the answers and what is in the tables then.
func (d stand) run(t *testing.T, all []said) (answers, rows []string) {
	if d.loses != nil {
		d.loses.loseEveryOther()
	}
	r := dialRaw(t, d.addr)
	r.SetDeadline(time.Now().Add(time.Minute))
	r.send(&pgproto3.StartupMessage{ProtocolVersion: pgproto3.ProtocolVersion30,
		Parameters: map[string]string{"user": "postgres", "database": d.database}})
	r.until("ReadyForQuery")
	answers = r.hear(all)
	r.Frontend.Send(&pgproto3.Terminate{})
	_ = r.Frontend.Flush() // it may have hung up
	r.Close()
	_, err := d.conn.Exec(bg, "begin; lock table t, child; commit") // until the session has ended
	require.NoError(t, err)
	return answers, lines(t, d.conn, "select 't ' || t from t union all select 'child ' || child from child order by 1")
}

func lines(t *testing.T, conn *pgx.Conn, query string) []string {
	rows, err := conn.Query(bg, query)
	require.NoError(t, err)
	all, err := pgx.CollectRows(rows, pgx.RowTo[string])
	require.NoError(t, err)
	return all
}

// differ says what comes out otherwise through the gateway; "": nothing.
func differ(t *testing.T, stock, gateway stand, all []said) string {
	for i := len(all) - 1; i > 0; i-- { // PostgreSQL would wait for it, if something has failed
		if strings.HasPrefix(all[i].about, "Query") {
			all = slices.Insert(slices.Clone(all), i, said{[]pgproto3.FrontendMessage{sync_}, "Sync"})
		}
	}
	stock.clear(t)
	answers, rows := stock.run(t, all)
	gateway.clear(t)
	lines(t, gateway.conn, "select data from pg_logical_slot_get_changes('stock', null, null)")
	answers2, rows2 := gateway.run(t, all)
	alone, part := "", ""
	for _, change := range lines(t, gateway.conn, "select data from pg_logical_slot_get_changes('stock', null, null)") {
		switch {
		case strings.HasPrefix(change, "table public."):
			part += "\n" + change
		case strings.HasPrefix(change, "COMMIT ") && !strings.HasPrefix(change, "COMMIT PREPARED"):
			alone, part = alone+part, ""
		default:
			part = ""
		}
	}
	switch {
	case slices.Contains(answers, "ErrorResponse 25P01"), slices.Contains(answers, "ErrorResponse 25001"):
		// It asks for a block, and a pipeline through the gateway is one; or for a new one, and after a Flush it has that.
	case alone != "":
		return "committed on one node alone: " + alone
	case gateway.loses != nil && slices.Contains(answers2, "ErrorResponse 40001"):
		// Not all can be repeated.
	case slices.Contains(answers, "ErrorResponse 23503") && (slices.Contains(answers, "ErrorResponse 26000") || slices.Contains(answers2, "ErrorResponse 42P05")):
		// A Close behind what fails when it is committed is skipped, as behind what fails at once.
	case !slices.Equal(answers, answers2):
		return fmt.Sprintf("PostgreSQL %q\ngateway    %q", answers, answers2)
	case !slices.Equal(rows, rows2):
		return fmt.Sprintf("answers    %q\nPostgreSQL %q\ngateway    %q", answers, rows, rows2)
	}
	return ""
}

// shorten leaves out what the difference does not take.
func shorten(all []said, differ func([]said) string) ([]said, string) {
	found := ""
	for shorter := true; shorter; {
		shorter = false
		for i := len(all) - 1; i >= 0; i-- {
			less := slices.Delete(slices.Clone(all), i, i+1)
			if f := differ(less); f != "" {
				all, found, shorter = less, f, true
			}
		}
	}
	return all, found
}

// TestAnswersLikePostgreSQL has random sessions say the same to PostgreSQL and to a gateway. The answers and the tables must be the
// same, and whatever was written through the gateway must have been prepared. MTM_SEEDS says how many; MTM_SEED, with which to begin.
func TestAnswersLikePostgreSQL(t *testing.T) {
	testsize.Long(t)
	gateways := []*harness{startUnaware(t), start(t), startUnaware(t)} // the second knows which functions write
	seeds, first := testsize.Of[uint64](100, 200), rand.Uint64()>>1
	for name, to := range map[string]*uint64{"MTM_SEEDS": &seeds, "MTM_SEED": &first} {
		if n, err := strconv.ParseUint(os.Getenv(name), 10, 64); err == nil {
			*to = n
		}
	}
	connect := func(database string) *pgx.Conn {
		conn, err := pgx.Connect(bg, strings.Replace(directURL("postgres"), "/postgres?", "/"+database+"?", 1))
		require.NoError(t, err)
		return conn
	}
	exec := func(conn *pgx.Conn, texts ...string) {
		for _, text := range texts {
			_, err := conn.Exec(bg, text)
			require.NoError(t, err)
		}
	}
	admin := connect("postgres")
	defer admin.Close(bg)
	exec(admin, "create database stock", "select pg_create_logical_replication_slot('stock', 'test_decoding', false, true)")
	defer exec(admin, "drop database stock with (force)", "select pg_drop_replication_slot('stock')")
	stock := connect("stock")
	defer stock.Close(bg)
	exec(stock, tables...)
	for seed := first; seed < first+seeds; seed++ {
		compare := func(all []said) string {
			h := gateways[seed%3]
			through := stand{conn: admin, database: "postgres", addr: h.addr}
			if seed%3 == 2 {
				through.loses = h.fake
			}
			return differ(t, stand{conn: stock, database: "stock", addr: net.JoinHostPort("127.0.0.1", strconv.Itoa(pg.Port))}, through, all)
		}
		all := speech(rand.New(rand.NewPCG(seed, 0)))
		found := compare(all)
		if found == "" {
			continue
		}
		if less, f := shorten(all, compare); f != "" {
			all, found = less, f
		}
		text := ""
		for _, s := range all {
			text += "\n  " + s.about
		}
		t.Errorf("MTM_SEED=%d%s\n%s", seed, text, found)
	}
}
