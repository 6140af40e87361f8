package differential

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/sql/schema"
)

//go:embed testdata/schedules.sql
var scheduleSchema string

const (
	schedulesPerEpisode = 8
	scheduleSessions    = 3
	scheduleLength      = 22
	seats               = 3
	waiting             = "waits"
)

// seatSteps are statements on row {id}. No key is inserted, because a cluster waits only briefly for one.
var seatSteps = []string{
	"UPDATE seat SET n = n + 1 WHERE id = {id} RETURNING n",
	"UPDATE seat SET n = n + 1 WHERE id = {id} RETURNING n",
	"SELECT n FROM seat WHERE id = {id} FOR {strength}",
	"SELECT n FROM seat WHERE id = {id} FOR {strength} NOWAIT",
	"SELECT n FROM seat WHERE id = {id} FOR {strength} SKIP LOCKED",
	"SELECT hold({id})",
	"SELECT hold_now({id})",
	"SELECT next_free()",
	"INSERT INTO booking VALUES ({id})",
	"INSERT INTO visit VALUES ({id})",
	"DELETE FROM seat WHERE id = {id} AND id = 3",
	"SAVEPOINT s; UPDATE seat SET n = -1 WHERE id = {id}; ROLLBACK TO s",
}

// TestSessionsWaitAsOnPlainServer interleaves the transactions of three sessions, which pause after each statement. With default settings,
// the same sessions must wait on any nodes as on one server, and each statement must have the same result or SQLSTATE.
func TestSessionsWaitAsOnPlainServer(t *testing.T) {
	t.Parallel()
	p := planFromEnvironment(t)
	s := startServers(t, schema.RouteLocal)
	plain := newStage(t, s.direct[plainID], "SELECT pid FROM pg_locks WHERE NOT granted AND waitstart < clock_timestamp() - interval '100 ms'")
	cluster := newStage(t, s.gateways[1], "SELECT pid FROM mtm.locks WHERE NOT granted AND locktype IN ('tuple', 'transactionid') AND waited > '100 ms'")
	seen := map[string]int{}
	p.end = time.Now().Add(p.duration)
	for more := true; more; more = !p.over() {
		random := rand.New(rand.NewPCG(p.seed, 0))
		for range schedulesPerEpisode {
			var places [scheduleSessions]int
			for i := range places {
				places[i] = 1 + random.IntN(nodes)
			}
			plain.open(func(int) string { return s.direct[plainID] })
			cluster.open(func(i int) string { return s.gateways[places[i]] })
			steps := plain.draw(random)
			log := fmt.Sprintf("seed %d, sessions on the nodes %v (replay: make differential SEED=%[1]d MINUTES=0)", p.seed, places)
			for _, step := range steps {
				log += fmt.Sprintf("\n%d: %s -> %q", step.session, step.sql, step.states)
				cluster.send(step)
				require.NoError(t, cluster.reach(step.states), log)
				for _, state := range step.states {
					seen[state]++
				}
			}
		}
		p.seed++
		p.episodes--
	}
	t.Logf("steps with a wait: %d; with 40P01: %d; with 55P03: %d", seen[waiting], seen["40P01"], seen["55P03"])
	require.Positive(t, seen[waiting])
}

// scheduleStep is one request, and the state of each session once all have come to rest: waiting, or its last result or SQLSTATE.
type scheduleStep struct {
	session int
	sql     string
	states  [scheduleSessions]string
}

// stage is the sessions of a schedule on one server or on a cluster.
type stage struct {
	t        *testing.T
	viewer   *pgx.Conn
	waitsSQL string // lists the processes that have waited for a row for longer than their deadlock_timeout
	sessions [scheduleSessions]*pgx.Conn
	running  [scheduleSessions]chan string
	states   [scheduleSessions]string
}

func newStage(t *testing.T, url, waitsSQL string) *stage {
	viewer, err := pgx.Connect(t.Context(), url)
	require.NoError(t, err)
	s := &stage{t: t, viewer: viewer, waitsSQL: waitsSQL}
	t.Cleanup(func() {
		s.close()
		hangUp(viewer)
	})
	require.NoError(t, execAll(t.Context(), viewer, scheduleSchema))
	return s
}

func (s *stage) close() {
	for i, db := range s.sessions {
		if db != nil {
			if _ = db.PgConn().Conn().Close(); s.running[i] != nil {
				<-s.running[i]
			}
		}
	}
}

// open resets the rows, and connects the sessions. The short deadlock_timeout makes the session that closes a cycle its victim.
func (s *stage) open(urlOf func(session int) string) {
	s.close()
	s.running, s.states = [scheduleSessions]chan string{}, [scheduleSessions]string{}
	require.NoError(s.t, execAll(s.t.Context(), s.viewer, fmt.Sprintf("DELETE FROM seat; INSERT INTO seat SELECT generate_series(1, %d)", seats)))
	for i := range s.sessions {
		db, err := pgx.Connect(s.t.Context(), urlOf(i))
		require.NoError(s.t, err)
		s.sessions[i] = db
		require.NoError(s.t, execAll(s.t.Context(), db, "SET deadlock_timeout = '20ms'; SET ROLE app"))
	}
}

func (s *stage) send(step scheduleStep) {
	db, done := s.sessions[step.session].PgConn(), make(chan string, 1)
	s.running[step.session], s.states[step.session] = done, waiting
	go func() {
		results, err := db.Exec(context.Background(), step.sql).ReadAll()
		if refusal, is := errors.AsType[*pgconn.PgError](err); is && refusal.Code != "40001" {
			done <- refusal.Code
		} else if is {
			done <- refusal.Code + " " + refusal.Detail
		} else if err != nil {
			done <- err.Error()
		} else {
			last := results[len(results)-1]
			done <- fmt.Sprintf("%s %s", last.CommandTag, last.Rows)
		}
	}()
}

// rest fails unless each session has its result, or waits for a row.
func (s *stage) rest() error {
	var pids []uint32
	for i, done := range s.running {
		select {
		case s.states[i] = <-done:
			s.running[i] = nil
		default:
			if done != nil {
				pids = append(pids, s.sessions[i].PgConn().PID())
			}
		}
	}
	if pids == nil {
		return nil
	}
	rows, _ := s.viewer.Query(s.t.Context(), s.waitsSQL) // CollectRows returns the error
	waits, err := pgx.CollectRows(rows, pgx.RowTo[uint32])
	if err == nil && slices.ContainsFunc(pids, func(pid uint32) bool { return !slices.Contains(waits, pid) }) {
		err = fmt.Errorf("the sessions are in the states %q, and one of them does not wait for a row", s.states)
	}
	return err
}

// reach waits until the sessions rest in the given states.
func (s *stage) reach(want [scheduleSessions]string) error {
	var final error
	err := poll(patience, func() error {
		err := s.rest()
		for i, state := range s.states {
			if state != want[i] && state != waiting {
				final = fmt.Errorf("session %d has %q", i, state)
				return nil
			} else if state != want[i] {
				err = fmt.Errorf("session %d still waits", i)
			}
		}
		return err
	})
	return errors.Join(final, err)
}

// draw makes a schedule while it runs it. No two sessions wait for one row, since PostgreSQL leaves their order to chance after an update.
func (s *stage) draw(random *rand.Rand) (steps []scheduleStep) {
	var wants [scheduleSessions]int
	run := func(session int, sql string) {
		step := scheduleStep{session: session, sql: sql}
		s.send(step)
		require.NoError(s.t, poll(patience, s.rest))
		step.states = s.states
		steps = append(steps, step)
	}
	for n := 0; n < scheduleLength || slices.ContainsFunc([]int{0, 1, 2}, s.isOpen); n++ {
		i, id := random.IntN(scheduleSessions), 1+random.IntN(seats)
		switch {
		case s.running[i] != nil, n >= scheduleLength && !s.isOpen(i):
		case !s.isOpen(i):
			run(i, "BEGIN")
		case n >= scheduleLength, s.sessions[i].PgConn().TxStatus() == 'E', random.IntN(8) == 0:
			run(i, []string{"COMMIT", "COMMIT", "ROLLBACK"}[random.IntN(3)])
		case !slices.ContainsFunc([]int{0, 1, 2}, func(other int) bool { return s.running[other] != nil && wants[other] == id }):
			wants[i] = id
			run(i, strings.NewReplacer("{id}", strconv.Itoa(id), "{strength}", strengths[random.IntN(len(strengths))]).Replace(seatSteps[random.IntN(len(seatSteps))]))
		}
	}
	return steps
}

func (s *stage) isOpen(session int) bool {
	return s.running[session] != nil || s.sessions[session].PgConn().TxStatus() != 'I'
}
