package scenario

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
	"mtm/testcluster/faults"
)

const familyTables = `CREATE ROLE family LOGIN; GRANT CREATE ON SCHEMA public TO family; SET LOCAL ROLE family;
	CREATE TABLE parents (id bigint PRIMARY KEY, n int) PARTITION BY HASH (id);
	CREATE TABLE parents0 PARTITION OF parents FOR VALUES WITH (MODULUS 2, REMAINDER 0);
	CREATE TABLE parents1 PARTITION OF parents FOR VALUES WITH (MODULUS 2, REMAINDER 1);
	CREATE TABLE strict (id bigserial PRIMARY KEY, parent bigint REFERENCES parents);
	CREATE TABLE following (id bigserial PRIMARY KEY, parent bigint REFERENCES parents ON UPDATE CASCADE ON DELETE CASCADE);
	CREATE TABLE late (id bigserial PRIMARY KEY, parent bigint REFERENCES parents DEFERRABLE INITIALLY DEFERRED);
	CREATE TABLE guarded (id bigserial PRIMARY KEY, parent bigint, other bigint REFERENCES parents ON UPDATE SET NULL ON DELETE SET NULL);
	CREATE FUNCTION guard() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
		PERFORM FROM parents WHERE id = NEW.parent FOR KEY SHARE; RETURN CASE WHEN FOUND THEN NEW END; END $$;
	CREATE TRIGGER guard BEFORE INSERT ON guarded FOR EACH ROW EXECUTE FUNCTION guard();
	CREATE FUNCTION disown() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
		DELETE FROM guarded WHERE parent = OLD.id AND NOT EXISTS (SELECT FROM parents WHERE id = OLD.id); RETURN NULL; END $$;
	CREATE INDEX ON strict (parent); CREATE INDEX ON following (parent); CREATE INDEX ON late (parent); CREATE INDEX ON guarded (parent); CREATE INDEX ON guarded (other);
	CREATE TRIGGER disown AFTER UPDATE OF id OR DELETE ON parents FOR EACH ROW EXECUTE FUNCTION disown()`

// familyEvents are transactions on the recent parents :a and :b. :new is an id that was never used, so an orphan never gets a parent again.
var familyEvents = []string{
	"INSERT INTO parents VALUES (:new, 0)",
	"INSERT INTO parents VALUES (:new, 0); INSERT INTO following (parent) VALUES (:new), (:a)",
	"INSERT INTO strict (parent) VALUES (:a)",
	"INSERT INTO following (parent) VALUES (:a)",
	"INSERT INTO following (parent) VALUES (:a), (:b); UPDATE parents SET n = n + 1 WHERE id = :a",
	"INSERT INTO late (parent) VALUES (:a)",
	"BEGIN; SAVEPOINT s; INSERT INTO strict (parent) VALUES (:a); ROLLBACK TO s; INSERT INTO following (parent) VALUES (:b); COMMIT",
	"INSERT INTO guarded (parent, other) VALUES (:a, :b)",
	"UPDATE following SET parent = :b WHERE parent = :a",
	"DELETE FROM parents WHERE id = :a",
	"INSERT INTO following (parent) VALUES (:b); DELETE FROM parents WHERE id = :a",
	"UPDATE parents SET id = :new WHERE id = :a",
	"SELECT FROM parents WHERE id = :a FOR UPDATE; UPDATE parents SET n = n + 1 WHERE id = :a; INSERT INTO following (parent) VALUES (:a)",
}

// families is a workload that inserts children, and deletes and renumbers their parents, on all nodes.
type families struct {
	lastID  atomic.Int64
	changes []atomic.Int64 // how often each of familyEvents has committed
}

func (f *families) client(ctx context.Context, url string) {
	s := session{url: url, app: "families"}
	defer s.close()
	recent := func() string { return strconv.FormatInt(f.lastID.Load()-rand.Int64N(6), 10) }
	for ctx.Err() == nil {
		if !s.open() {
			continue
		}
		i := rand.IntN(len(familyEvents))
		sql := strings.NewReplacer(":a", recent(), ":b", recent()).Replace(familyEvents[i])
		if strings.Contains(sql, ":new") {
			sql = strings.ReplaceAll(sql, ":new", strconv.FormatInt(f.lastID.Add(1), 10))
		}
		limited, cancel := context.WithTimeout(context.WithoutCancel(ctx), txLimit)
		results, err := s.conn.PgConn().Exec(limited, sql).ReadAll()
		if err != nil && s.conn.PgConn().TxStatus() != 'I' {
			_, _ = s.conn.Exec(limited, "ROLLBACK")
		}
		cancel()
		if s.after(err); err == nil && !strings.HasSuffix(results[len(results)-1].CommandTag.String(), " 0") {
			f.changes[i].Add(1)
		}
	}
}

// awaitEach returns when each kind of transaction has committed a change so many more times.
func (f *families) awaitEach(t *testing.T, c *testcluster.Cluster, times int64) {
	t.Helper()
	for i := range f.changes {
		f.changes[i].Store(0)
	}
	for i := range f.changes {
		await(t, c, familyEvents[i], func() error {
			if n := f.changes[i].Load(); n < times {
				return fmt.Errorf("%d commits", n)
			}
			return nil
		})
	}
}

// TestNoOrphansUnderKills runs families while nodes are killed. MTM_FAMILY_ROUNDS is the number of kills.
func TestNoOrphansUnderKills(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	kills, err := strconv.Atoi(cmp.Or(os.Getenv("MTM_FAMILY_ROUNDS"), "3"))
	require.NoError(t, err)
	c := testcluster.Start(t, testcluster.Options{})
	execSQL(t, c.Node(1).Connect(), familyTables)
	in, err := faults.New(t.Context(), faults.Options{Dev: c.Dev(), Seed: 1, Only: []string{"kill", "kill a backend"}, Log: t.Logf})
	require.NoError(t, err)

	f := &families{changes: make([]atomic.Int64, len(familyEvents))}
	var clients sync.WaitGroup
	ctx, stop := context.WithCancel(t.Context())
	defer clients.Wait()
	defer stop()
	for _, n := range c.Nodes() {
		for range 3 {
			clients.Go(func() { f.client(ctx, strings.Replace(n.URL(), "postgres@", "family@", 1)) })
		}
	}
	for range kills {
		f.awaitEach(t, c, 3)
		require.NoError(t, in.Strike(t.Context(), 1), logs(c))
		require.NoError(t, in.Mend(t.Context()), logs(c))
	}
	f.awaitEach(t, c, 3)
	stop()
	clients.Wait()

	whole(t, c)
	c.RequireEqual()
	for _, table := range []string{"strict", "following", "late", "guarded"} {
		db := c.Node(1).Connect()
		require.Zero(t, one[int](t, db, "SELECT count(*) FROM "+table+" WHERE parent NOT IN (SELECT id FROM parents)"), "orphans in %s", table)
		t.Logf("%s: %d rows", table, one[int](t, db, "SELECT count(*) FROM "+table))
	}
}
