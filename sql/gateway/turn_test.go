package gateway

import (
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/coordinator/turns"
	"mtm/internal/mtm"
)

// fakeTurns admits every transaction at once, unless a test lets it wait.
type fakeTurns struct {
	mu       sync.Mutex
	requests []turns.Request // the first of each transaction
	has      map[uint32]turns.Standing
	met      int
	waits    chan chan struct{} // if not nil, a transaction waits, and sends here the channel that ends its wait
}

func (f *fakeCommits) Turns() turns.Taker { return &f.turns }

func (f *fakeTurns) Enter(r turns.Request, _ turns.Needer) (turns.Verdict, <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.has[r.PID] != turns.None {
		return turns.Verdict{Standing: turns.Alone}, nil
	}
	if f.has == nil {
		f.has = map[uint32]turns.Standing{}
	}
	if f.requests, f.has[r.PID] = append(f.requests, r), turns.Alone; f.waits == nil {
		return turns.Verdict{Standing: turns.Alone}, nil
	}
	answered := make(chan struct{})
	f.waits <- answered
	return turns.Verdict{Standing: turns.Waiting}, answered
}

func (f *fakeTurns) Leave(pid uint32, _ mtm.GID) { f.with(func() { delete(f.has, pid) }) }
func (f *fakeTurns) Commits(uint32)              {}
func (f *fakeTurns) Keyed(uint32, turns.Keys)    {}
func (f *fakeTurns) Queued() bool                { return false }
func (f *fakeTurns) Pauses(uint32)               {}
func (f *fakeTurns) Met()                        { f.with(func() { f.met++ }) }

func (f *fakeTurns) Rests(pid uint32) turns.Standing { return f.Standing(pid) }

func (f *fakeTurns) Standing(pid uint32) (s turns.Standing) {
	f.with(func() { s = f.has[pid] })
	return s
}

func (f *fakeTurns) with(do func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	do()
}

// taken returns the requests and the meetings since its last call.
func (f *fakeTurns) taken() (requests []turns.Request, met int) {
	f.with(func() { requests, met, f.requests, f.met = f.requests, f.met, nil, 0 })
	return requests, met
}

func TestWhichTransactionsTakeTheTurn(t *testing.T) {
	h := start(t)
	const write = "update t set id = id"
	for name, mode := range modes {
		t.Run(name, func(t *testing.T) {
			fresh(t, h)
			conn := h.connect(t, mode)
			exec, pid := execIn(conn), conn.PgConn().PID()
			plain, strict := turns.Request{PID: pid}, turns.Request{PID: pid, Strict: true}
			require.NoError(t, exec("insert into t values (1, 'x')"))
			h.fake.turns.taken()
			for _, c := range []struct {
				statements []string
				want       []turns.Request
				met        int
			}{
				{[]string{"select 1", "begin", "select * from t", "commit"}, nil, 0},
				{[]string{write, write}, []turns.Request{plain, plain}, 0},
				{[]string{"begin", write, write, "commit and chain", write, "rollback and chain", write, "commit"}, []turns.Request{plain, plain, plain}, 0},
				{[]string{"select from t for update skip locked"}, []turns.Request{plain}, 0},
				{[]string{"delete from t where id = 7", "insert into t values (1, 'x') on conflict do nothing"}, []turns.Request{plain, plain}, 2},
				{[]string{"set mtm.turns = off", write, "set mtm.turns = strict", write, "reset all", write}, []turns.Request{strict, plain}, 0},
				{[]string{"begin", "set local mtm.turns = strict", write, "commit", write}, []turns.Request{strict, plain}, 0},
				{[]string{"begin", "select set_config('mtm.turns', 'off', true)", write, "commit", write}, []turns.Request{plain}, 0},
				{[]string{"select set_config('mtm.' || 'turns', 'off', false)", write, "reset all", write}, []turns.Request{plain}, 0},
				{[]string{"begin", "set mtm.turns = off", write, "rollback", write}, []turns.Request{plain}, 0},
			} {
				for _, sql := range c.statements {
					require.NoError(t, exec(sql), c.statements)
				}
				requests, met := h.fake.turns.taken()
				require.Equal(t, c.want, requests, c.statements)
				require.Equal(t, c.met, met, c.statements)
				require.Equal(t, turns.None, h.fake.turns.Standing(pid), c.statements)
			}
			for savepoint, want := range map[string]turns.Standing{"select 1": turns.None, "savepoint s": turns.Alone} {
				require.NoError(t, errors.Join(exec("begin"), exec(write), exec(savepoint)))
				require.Equal(t, "22012", code(exec("select 1 / 0")))
				require.Equal(t, want, h.fake.turns.Standing(pid), "a failed block")
				require.NoError(t, exec("rollback"))
			}
			require.NoError(t, exec("set mtm.turns = sometimes"))
			require.Equal(t, "22023", code(exec(write)))
		})
	}
}

func TestALostConflictSaysWhyNobodyWaited(t *testing.T) {
	h := start(t)
	for name, mode := range modes {
		t.Run(name, func(t *testing.T) {
			fresh(t, h)
			conn := h.connect(t, mode)
			exec, pid := execIn(conn), conn.PgConn().PID()
			rival := Rival{GID: mtm.GID{Origin: 2, Gen: 1, Seq: 5}, Cause: mtm.Conflict("A transaction of node 2 was first."), Age: now() + 1e9}
			require.NoError(t, exec("begin"))
			require.NoError(t, exec("insert into t values (1, 'x')"))
			require.True(t, h.Doom(int32(pid), rival))
			var lost *pgconn.PgError
			require.ErrorAs(t, exec("select 1"), &lost)
			require.Equal(t, "could not commit on all nodes of the cluster", lost.Message)
			require.Equal(t, "A transaction of node 2 was first. Transactions that write on different nodes usually wait for each other, "+
				"but only briefly for a new key, for a statement that is slow or cannot be repeated, and for DDL.", lost.Detail)
			require.Equal(t, "Nothing was committed: retry the transaction. With mtm.turns = strict, transactions wait longer for each other.", lost.Hint)
			require.NoError(t, exec("rollback"))
			require.NoError(t, exec("begin"))
			require.Equal(t, turns.None, h.fake.turns.Standing(pid), "the next block may only read")
			require.NoError(t, exec("rollback"))
		})
	}
}

func TestWhatEndsAWaitForTheTurn(t *testing.T) {
	h := start(t)
	for name, mode := range modes {
		t.Run(name, func(t *testing.T) {
			fresh(t, h)
			conn := h.connect(t, mode)
			exec, pid, waits := execIn(conn), conn.PgConn().PID(), make(chan chan struct{}, 1)
			h.fake.turns.with(func() { h.fake.turns.waits = waits })
			defer h.fake.turns.with(func() { h.fake.turns.waits = nil })
			late := func(answered chan struct{}) { time.AfterFunc(400*time.Millisecond, func() { close(answered) }) }
			for _, c := range []struct {
				setting string
				ends    func(answered chan struct{})
				want    string
			}{
				{"lock_timeout = 0", func(answered chan struct{}) { close(answered) }, ""},
				{"lock_timeout = 0", func(chan struct{}) { require.NoError(t, conn.PgConn().CancelRequest(bg)) }, "57014"},
				{"statement_timeout = 200", late, ""},
				{"lock_timeout = 150", late, ""},
			} {
				for _, block := range []bool{false, true} {
					require.NoError(t, exec("set "+c.setting))
					if block {
						require.NoError(t, exec("begin"))
					}
					done := make(chan error, 1)
					go func() { done <- exec("update t set id = id") }()
					c.ends(<-waits)
					require.Equal(t, c.want, code(<-done), c.setting)
					if block {
						require.Equal(t, c.want != "", conn.PgConn().TxStatus() == 'E')
						require.NoError(t, exec("rollback"))
					}
					require.NoError(t, exec("reset all"))
					require.Equal(t, turns.None, h.fake.turns.Standing(pid))
				}
			}
		})
	}
}
