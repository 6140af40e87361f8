package differential

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"mtm/sql/schema"
	"mtm/testcluster"
)

const (
	nodes      = 3
	plainID    = 0                // stands for the plain server where a node's number does
	patience   = time.Minute      // what takes longer hangs
	settleTime = 30 * time.Second // how long an online node may differ before that is a finding
)

// settings: a WAL writer that flushes soon lets decoding see open transactions.
var settings = []string{"jit=off", "wal_writer_delay=10ms", "wal_writer_flush_after=0"}

// servers are the cluster and the plain server.
type servers struct {
	cluster   *testcluster.Cluster
	gateways  map[int]string
	direct    map[int]string
	observers map[int]*pgx.Conn // direct connections, opened on demand
	away      int               // the node that is stopped or still recovers; 0 if none
	route     schema.Route
	pin       pin // of the episode
}

func startServers(t *testing.T, route schema.Route) *servers {
	plain := testcluster.Start(t, testcluster.Options{Nodes: 1, PostgresOnly: true, Settings: settings})
	s := &servers{
		cluster:   testcluster.Start(t, testcluster.Options{Nodes: nodes, Route: route, Settings: settings, NoProxy: true}),
		route:     route,
		gateways:  map[int]string{},
		direct:    map[int]string{plainID: plain.Node(1).PgURL()},
		observers: map[int]*pgx.Conn{},
	}
	for _, n := range s.cluster.Nodes() {
		s.register(n)
	}
	t.Cleanup(func() {
		for _, db := range s.observers {
			hangUp(db)
		}
	})
	return s
}

func (s *servers) register(n *testcluster.Node) {
	s.gateways[n.ID], s.direct[n.ID] = n.URL(), n.PgURL()
}

// serving tells on which node a session runs.
func (s *servers) serving(ctx context.Context, db *pgx.Conn) (int, error) {
	var port string
	if err := db.QueryRow(ctx, "SHOW port").Scan(&port); err != nil {
		return 0, err
	}
	for id, url := range s.direct {
		if strings.Contains(url, ":"+port+"/") {
			return id, nil
		}
	}
	return 0, fmt.Errorf("no node has its PostgreSQL on port %s", port)
}

func hangUp(db *pgx.Conn) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = db.Close(ctx) // the server may be gone
}

// poll calls try, ever more seldom, until it succeeds or limit is over, and returns its last error.
func poll(limit time.Duration, try func() error) error {
	pause := 20 * time.Millisecond
	for end := time.Now().Add(limit); ; <-time.After(pause) {
		pause += pause / 8
		if err := try(); err == nil || time.Now().After(end) {
			return err
		}
	}
}

// present lists the nodes that should serve.
func (s *servers) present() []int {
	return slices.DeleteFunc(s.cluster.Dev().IDs(), func(id int) bool { return id == s.away })
}

func (s *servers) observer(ctx context.Context, id int) (*pgx.Conn, error) {
	if db := s.observers[id]; db != nil && !db.IsClosed() {
		return db, nil
	}
	db, err := pgx.Connect(ctx, s.direct[id]+"&search_path=pg_catalog&TimeZone=UTC&DateStyle=ISO,MDY&IntervalStyle=postgres&extra_float_digits=1&bytea_output=hex")
	if err == nil {
		s.observers[id] = db
	}
	return db, err
}

// awaitGeneration waits until the present nodes are online in one generation, and gives its number.
func (s *servers) awaitGeneration(ctx context.Context) (generation uint64, err error) {
	err = poll(patience, func() error {
		for i, id := range s.present() {
			st, err := s.cluster.Dev().Status(ctx, id)
			if err != nil {
				return err
			}
			if st.Status != "online" || i > 0 && st.GenNum != generation || len(st.GenMembersOnline) < len(st.GenMembers) {
				return fmt.Errorf("%w: node %d is not online with the others: %s", errHang, id, st.Raw)
			}
			generation = st.GenNum
		}
		return nil
	})
	return generation, err
}

// rejoin waits until all nodes are online, the one that was away too.
func (s *servers) rejoin(ctx context.Context) error {
	s.away = 0
	_, err := s.awaitGeneration(ctx)
	return err
}

// flushWAL lets the walsender see all that an open transaction has written. A commit waits for the flush only if it has written WAL.
const flushWAL = `SELECT pg_logical_emit_message(true, 'mtm.flush', '')::text`

// interlude lets a node's replication stream catch up, or restarts it.
func (s *servers) interlude(ctx context.Context, id int, what interlude) error {
	if what == goOn {
		return nil
	}
	db, err := s.observer(ctx, id)
	if err != nil {
		return err
	}
	var end string
	if err := db.QueryRow(ctx, flushWAL).Scan(&end); err != nil {
		return err
	}
	switch what {
	case awaitDecoding:
		return awaitPosition(ctx, db, `SELECT max(sent_lsn) FROM pg_stat_replication`, end)
	case restartDecoded:
		if err := awaitPosition(ctx, db, `SELECT max(confirmed_flush_lsn) FROM pg_replication_slots`, end); err != nil {
			return err
		}
	}
	_, err = db.Exec(ctx, `SELECT pg_terminate_backend(pid) FROM pg_stat_replication`)
	return err
}

// awaitPosition gives a position two seconds to reach end.
func awaitPosition(ctx context.Context, db *pgx.Conn, position, end string) (err error) {
	var done bool
	_ = poll(2*time.Second, func() error { // a transaction that is decoded later is a valid test, too
		err = db.QueryRow(ctx, `SELECT coalesce((`+position+`) >= $1::text::pg_lsn, false)`, end).Scan(&done)
		if err == nil && !done {
			return errors.New("decoding is behind")
		}
		return nil
	})
	return err
}

// compare returns an error unless all present nodes come to equal the plain server.
func (s *servers) compare(ctx context.Context) error {
	err := s.compareOnce(ctx)
	// On a busy machine the cluster may exclude a node at any time. A difference counts if it lasts in one generation.
	for range 5 {
		if err == nil {
			break
		}
		before, waitErr := s.awaitGeneration(ctx)
		if waitErr != nil {
			return errors.Join(waitErr, err)
		}
		if err = poll(settleTime, func() error { return s.compareOnce(ctx) }); err == nil {
			break
		}
		if after, waitErr := s.awaitGeneration(ctx); waitErr != nil || after == before {
			return errors.Join(waitErr, err)
		}
	}
	return err
}

func (s *servers) compareOnce(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	all, err := s.snapshots(ctx)
	if err != nil {
		return err
	}
	var found []string
	for _, node := range all[1:] {
		if len(found) == 0 {
			found = differences(ctx, all[0], node, withPlain)
		}
	}
	for _, node := range all[2:] {
		if len(found) == 0 {
			found = differences(ctx, all[1], node, amongNodes)
		}
	}
	if len(found) > 0 {
		return errors.New("the servers differ:\n" + strings.Join(found, "\n"))
	}
	return nil
}

// snapshots reads the plain server, which comes first, and the present nodes, all at once.
func (s *servers) snapshots(ctx context.Context) ([]snapshot, error) {
	ids := append([]int{plainID}, s.present()...)
	all := make([]snapshot, len(ids))
	var readers errgroup.Group
	for i, id := range ids {
		name := fmt.Sprint("node ", id)
		if id == plainID {
			name = "the plain server"
		}
		db, connectErr := s.observer(ctx, id)
		readers.Go(func() (err error) {
			if connectErr != nil {
				return connectErr
			}
			all[i], err = takeSnapshot(ctx, name, db, s.pin)
			return err
		})
	}
	return all, readers.Wait()
}

const activitySQL = `SELECT concat_ws(' | ', pid, application_name, state, wait_event, pg_blocking_pids(pid), left(query, 80))
FROM pg_stat_activity WHERE state <> 'idle' AND pid <> pg_backend_pid()`

// diagnose tells what the sessions of each node wait for, and how its daemon's log ends.
func (s *servers) diagnose(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	var lines []string
	for _, n := range s.cluster.Nodes() {
		lines = append(lines, fmt.Sprint("--- node ", n.ID))
		var sessions [][]string
		db, err := s.observer(ctx, n.ID)
		if err == nil {
			sessions, err = queryText(ctx, db, activitySQL)
		}
		log, logErr := os.ReadFile(n.Info().MtmdLog)
		if err := errors.Join(err, logErr); err != nil {
			lines = append(lines, err.Error())
		}
		logged := strings.Split(strings.TrimSpace(string(log)), "\n")
		lines = slices.Concat(lines, slices.Concat(sessions...), logged[max(0, len(logged)-shownLines):])
	}
	return strings.Join(lines, "\n")
}
