package manual

import (
	"context"
	"fmt"
	"maps"
	"net"
	"os"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

const (
	ledgerPace    = 50 * time.Millisecond // between two commits of one client
	ledgerTimeout = 30 * time.Second      // for one connection and commit
	ledgerSettled = 20                    // commits of each client after a disturbance
)

// ledger is a load whose clients insert numbers into the table ledger, never retry, and record each answer.
type ledger struct {
	e       *engine
	stop    func()
	stopped chan struct{}
	running sync.WaitGroup

	mu           sync.Mutex
	last         int64   // the last number that a client has taken
	acknowledged []int64 // the numbers whose commits succeeded
	commits      map[string]int
	failures     map[string][]error // since the last settle
}

// ledgerClient is one client of the load.
type ledgerClient struct {
	name, url string
	// fresh makes a new connection for each commit, and counts a refused connection as a failure. Otherwise the client keeps its
	// connection, and waits for its pod when it has none.
	fresh bool
}

func newLedger(e *engine) *ledger {
	l := &ledger{e: e, stopped: make(chan struct{}), commits: map[string]int{}, failures: map[string][]error{}}
	l.stop = sync.OnceFunc(func() { close(l.stopped); l.running.Wait() })
	e.t.Cleanup(l.stop)
	return l
}

// add starts a client.
func (l *ledger) add(c ledgerClient) {
	conf, err := pgx.ParseConfig(c.url)
	require.NoError(l.e.t, err)
	conf.DialFunc = l.e.dial
	l.record(func() { l.commits[c.name] = 0 })
	l.running.Go(func() {
		var conn *pgx.Conn
		tick := time.NewTicker(ledgerPace)
		defer tick.Stop()
		for {
			select {
			case <-l.stopped:
				return
			case <-tick.C:
				conn = l.commit(c, conf, conn)
			}
		}
	})
}

// commit inserts one number, on conn or on a new connection. It returns the connection for the next commit, or nil.
func (l *ledger) commit(c ledgerClient, conf *pgx.ConnConfig, conn *pgx.Conn) *pgx.Conn {
	ctx, cancel := context.WithTimeout(context.Background(), ledgerTimeout)
	defer cancel()
	var err error
	if conn == nil {
		if conn, err = pgx.ConnectConfig(ctx, conf); err != nil && !c.fresh {
			return nil
		}
	}
	var number int64
	l.record(func() { l.last++; number = l.last })
	if err == nil {
		err = pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "INSERT INTO ledger VALUES ($1)", number)
			return err
		})
	}
	l.record(func() {
		if err != nil {
			l.failures[c.name] = append(l.failures[c.name], fmt.Errorf("%s: %w", time.Now().Format(time.StampMilli), err))
		} else {
			l.acknowledged, l.commits[c.name] = append(l.acknowledged, number), l.commits[c.name]+1
		}
	})
	if conn != nil && (err != nil || c.fresh) {
		_ = conn.Close(ctx)
		return nil
	}
	return conn
}

func (l *ledger) record(change func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	change()
}

// settle waits until every client commits again. Only the clients named in disturbed may have failed since the last call; it returns their failures.
func (l *ledger) settle(disturbed ...string) (failures map[string][]error) {
	l.e.t.Helper()
	var before map[string]int
	l.record(func() { before = maps.Clone(l.commits) })
	for name, count := range before {
		require.Eventually(l.e.t, func() (settled bool) {
			l.record(func() { settled = l.commits[name] >= count+ledgerSettled })
			return settled
		}, l.e.patience, ledgerPace, "client %s does not commit", name)
	}
	l.record(func() { failures, l.failures = l.failures, map[string][]error{} })
	for name, errs := range failures {
		require.True(l.e.t, slices.Contains(disturbed, name), "client %s, whose pod was not disturbed: %v", name, errs)
	}
	return failures
}

// requireComplete stops the load, and looks for every acknowledged number in the database at each of the URLs.
func (l *ledger) requireComplete(urls ...string) {
	t := l.e.t
	l.stop()
	require.NotEmpty(t, l.acknowledged)
	for _, url := range urls {
		conf, err := pgx.ParseConfig(url)
		require.NoError(t, err)
		conf.DialFunc = l.e.dial
		conn, err := pgx.ConnectConfig(t.Context(), conf)
		require.NoError(t, err)
		var lost []int64
		require.NoError(t, conn.QueryRow(t.Context(), "SELECT array(SELECT unnest($1::int8[]) EXCEPT TABLE ledger)", l.acknowledged).Scan(&lost))
		require.Empty(t, lost, "acknowledged commits that %s lacks", conf.Host)
		require.NoError(t, conn.Close(t.Context()))
	}
	t.Logf("%d commits were acknowledged, and none is lost", len(l.acknowledged))
}

// dial connects to an IP address in the engine's network. The thread that has entered that network ends with its goroutine.
func (e *engine) dial(ctx context.Context, network, address string) (conn net.Conn, err error) {
	namespace, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", e.pid))
	if err != nil {
		return nil, err
	}
	defer func() { _ = namespace.Close() }()
	var thread sync.WaitGroup
	thread.Go(func() {
		runtime.LockOSThread()
		if err = unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET); err == nil {
			conn, err = (&net.Dialer{Timeout: 3 * time.Second}).DialContext(ctx, network, address)
		}
	})
	thread.Wait()
	return conn, err
}
