package differential

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"mtm/sql/schema"
)

//go:embed testdata/pairs.sql
var pairSchema string

const (
	pairsPerEpisode = 25
	// pairAttempts: a conflict that one server does not have is a finding if it comes this often in a row.
	pairAttempts = 3
)

// TestPairsConflictAsOnPlainServer runs two transactions at once on two nodes. If the second blocks on one plain server, at most one of
// them may commit as if it had been alone. If it does not, both must commit.
func TestPairsConflictAsOnPlainServer(t *testing.T) {
	t.Parallel()
	p := planFromEnvironment(t)
	s := startServers(t, schema.RouteLocal)
	r := newPairRunner(t, s)
	blocked, free := 0, 0
	p.end = time.Now().Add(p.duration)
	for more := true; more; more = !p.over() {
		random := rand.New(rand.NewPCG(p.seed, 0))
		for range pairsPerEpisode {
			pair := drawPair(random)
			onPlain, err := r.probe(t.Context(), pair)
			if err == nil && onPlain != pairInvalid {
				err = r.check(t.Context(), pair, onPlain)
			}
			require.NoError(t, err, "seed %d:\n%v\n--- replay: make differential SEED=%[1]d MINUTES=0", p.seed, pair)
			switch onPlain {
			case pairBlocks:
				blocked++
			case pairFree:
				free++
			}
		}
		p.seed++
		p.episodes--
	}
	t.Logf("%d pairs block on one server, %d do not", blocked, free)
	require.Positive(t, blocked)
	require.Positive(t, free)
}

// pairVerdict is what a pair does on one plain server.
type pairVerdict uint8

const (
	pairInvalid pairVerdict = iota // a statement fails by itself
	pairBlocks
	pairFree
	pairFetchWaits // for a lock that it gives up again. A FETCH cannot be repeated, so it may lose (docs/differences.md, "Row locks")
)

type pairRunner struct {
	plain    [2]*pgx.Conn
	gateways map[int]*pgx.Conn
	connect  func(url string) *pgx.Conn
}

func newPairRunner(t *testing.T, s *servers) *pairRunner {
	connect := func(url string) *pgx.Conn {
		config, err := pgx.ParseConfig(url)
		require.NoError(t, err)
		config.RuntimeParams["application_name"] = "pair"
		config.RuntimeParams["mtm.turns"] = "off" // the commit protocol alone must tell the pairs apart
		db, err := pgx.ConnectConfig(t.Context(), config)
		require.NoError(t, err)
		t.Cleanup(func() { hangUp(db) })
		return db
	}
	r := &pairRunner{plain: [2]*pgx.Conn{connect(s.direct[plainID]), connect(s.direct[plainID])}, gateways: map[int]*pgx.Conn{}, connect: connect}
	for id, url := range s.gateways {
		r.gateways[id] = connect(url)
	}
	require.NoError(t, execAll(t.Context(), r.plain[0], pairSchema, resetPairTables()))
	require.NoError(t, execAll(t.Context(), r.gateways[1], pairSchema))
	return r
}

func resetPairTables() string {
	sql := "SET LOCAL ROLE app; DELETE FROM child; DELETE FROM witness; DELETE FROM later; DELETE FROM ballast"
	for _, table := range pairTables {
		sql += fmt.Sprintf("; DELETE FROM %s WHERE id < 1000; INSERT INTO %[1]s SELECT generate_series(1, %d), 0", table, pairRows)
	}
	return sql
}

func execAll(ctx context.Context, db *pgx.Conn, statements ...string) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for _, sql := range statements {
		if _, err := db.PgConn().Exec(ctx, sql).ReadAll(); err != nil {
			if pg, is := errors.AsType[*pgconn.PgError](err); is && pg.Detail != "" {
				return fmt.Errorf("%s: %w: %s", sql, err, pg.Detail)
			}
			return fmt.Errorf("%s: %w", sql, err)
		}
	}
	return nil
}

func hasState(err error, prefix string) bool {
	pg, is := errors.AsType[*pgconn.PgError](err)
	return is && strings.HasPrefix(pg.Code, prefix)
}

// endsSession reports whether a prepared transaction with unreadable code has failed (docs/differences.md, "Settings after a failed commit").
func endsSession(err error) bool {
	pg, is := errors.AsType[*pgconn.PgError](err)
	return is && pg.SeverityUnlocalized == "FATAL" && strings.Contains(pg.Detail, "cannot be restored") && strings.HasPrefix(err.Error(), "PREPARE TRANSACTION")
}

// probe runs the pair on the plain server, and rolls it back. Only a session that waits gets a lock timeout.
func (r *pairRunner) probe(ctx context.Context, p pair) (verdict pairVerdict, err error) {
	const deferred = "SET CONSTRAINTS ALL IMMEDIATE"
	defer func() {
		err = errors.Join(err, execAll(ctx, r.plain[0], "ROLLBACK"), execAll(ctx, r.plain[1], "ROLLBACK"))
	}()
	for _, side := range []pairSide{p[1], p[0]} { // alone; the first stays open
		err = execAll(ctx, r.plain[0], "ROLLBACK; BEGIN; SET LOCAL ROLE app; "+strings.Join(side.statements(true), "; "), deferred)
		if hasState(err, "23") {
			return pairInvalid, nil
		} else if err != nil {
			return pairInvalid, err
		}
	}
	// To wait for a lock that it then gives up again is no conflict.
	err = execAll(ctx, r.plain[1], "BEGIN; SET LOCAL ROLE app; SET LOCAL lock_timeout = '1ms'; "+strings.Join(p[1].statements(false), "; "), deferred)
	if hasState(err, "55P03") {
		return pairBlocks, nil
	}
	for _, step := range p[1].steps {
		if err == nil && step.undone && strings.Contains(step.sql, "FETCH") {
			err = execAll(ctx, r.plain[1], step.sql)
		}
	}
	if hasState(err, "55P03") {
		return pairFetchWaits, nil
	}
	return pairFree, err
}

// check runs the pair on the cluster.
func (r *pairRunner) check(ctx context.Context, p pair, onPlain pairVerdict) error {
	for attempt := 1; ; attempt++ {
		alone, conflict, err := r.run(ctx, p)
		switch {
		case err != nil:
			return err
		case onPlain == pairBlocks && alone > 1:
			return errors.New("the second blocks on one server, but both committed without seeing the other")
		case onPlain != pairFree || conflict == nil || p.locksWholeTable():
			return nil
		case attempt == pairAttempts:
			return fmt.Errorf("neither blocks on one server, but on the cluster: %w", conflict)
		}
	}
}

// run gives how many of the two committed without seeing the other, and the error of one that lost.
func (r *pairRunner) run(ctx context.Context, p pair) (alone int, conflict, err error) {
	if err := poll(patience, func() error { return execAll(ctx, r.gateways[p[0].node], resetPairTables()) }); err != nil {
		return 0, nil, err
	}
	var failures [2]error
	var begun [2]chan struct{} // closed when the side has come to its end
	for i, side := range p {
		begun[i] = make(chan struct{})
		go func() {
			defer close(begun[i])
			// An early start of the other one may be in the way.
			failures[i] = execAll(ctx, r.gateways[side.node], append([]string{"BEGIN; SET LOCAL ROLE app; SET LOCAL lock_timeout = '5s'"}, side.statements(true)...)...)
			if failures[i] == nil {
				failures[i] = execAll(ctx, r.gateways[side.node], fmt.Sprintf("INSERT INTO witness SELECT '%d', count(*) FROM witness", i))
			}
		}()
		r.awaitOrBlocked(ctx, p, begun[i])
	}
	var commits errgroup.Group
	if !p[0].together {
		commits.SetLimit(1)
	}
	for i, side := range p {
		commits.Go(func() error {
			if <-begun[i]; failures[i] == nil {
				failures[i] = execAll(ctx, r.gateways[side.node], side.ending.statements(i)...)
			}
			if endsSession(failures[i]) {
				return nil
			}
			return execAll(ctx, r.gateways[side.node], "ROLLBACK")
		})
	}
	if err := commits.Wait(); err != nil {
		return 0, nil, err
	}
	for i, failure := range failures {
		if endsSession(failure) {
			r.gateways[p[i].node] = r.connect(r.gateways[p[i].node].Config().ConnString())
		}
		if failure != nil && !hasState(failure, "40") && !hasState(failure, "23") && !hasState(failure, "57P03") {
			return 0, nil, failure
		}
	}
	err = poll(patience, func() error {
		return r.gateways[p[0].node].QueryRow(ctx, "SELECT count(*) FROM witness WHERE saw = 0").Scan(&alone)
	})
	return alone, errors.Join(failures[:]...), err
}

// awaitOrBlocked returns when done is closed, or a statement of the pair waits for the other node.
func (r *pairRunner) awaitOrBlocked(ctx context.Context, p pair, done <-chan struct{}) {
	const waitsSQL = "SELECT EXISTS (SELECT FROM mtm.locks WHERE scope = 'cluster' AND locktype IN ('tuple', 'advisory') AND NOT granted)"
	var third *pgx.Conn
	for node, db := range r.gateways {
		if node != p[0].node && node != p[1].node {
			third = db
		}
	}
	for blocked, tick := false, time.Tick(100*time.Millisecond); !blocked; {
		select {
		case <-done:
			return
		case <-tick:
			_ = third.QueryRow(ctx, waitsSQL).Scan(&blocked) // it is asked again, until the statement's timeout
		}
	}
}
