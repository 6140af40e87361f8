package scenario

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/internal/testutil/testpg"
	"mtm/testcluster"
	"mtm/testcluster/faults"
)

// publisher is the only node with a user's slot, so the others still merge and reorder changes.
const publisher = 3

var published = []string{"entries", "accounts", "lists", "registers", "bulk", "counter"}

const counterTable = "CREATE TABLE counter (id int PRIMARY KEY, version int NOT NULL)"

// subscriberSchema notes in gaps each update that is not the next of its row: every one adds 1 to a version, or an entry to a list.
const subscriberSchema = loadSchema + `TRUNCATE accounts, lists; ` + counterTable + `;
	CREATE TABLE registers (k int PRIMARY KEY, v bigint, version bigint);
	CREATE TABLE bulk (n bigint, i int, v text, PRIMARY KEY (n, i));
	CREATE TABLE gaps (change text);
	CREATE FUNCTION gap() RETURNS trigger LANGUAGE plpgsql AS $$
		BEGIN INSERT INTO public.gaps VALUES (format('%s: %s, then %s', TG_TABLE_NAME, right(OLD::text, 80), right(NEW::text, 80))); RETURN NULL; END $$;
	CREATE TRIGGER gap AFTER UPDATE ON counter FOR EACH ROW WHEN (NEW.version <> OLD.version + 1) EXECUTE FUNCTION gap();
	CREATE TRIGGER gap AFTER UPDATE ON registers FOR EACH ROW WHEN (NEW.version <> OLD.version + 1) EXECUTE FUNCTION gap();
	CREATE TRIGGER gap AFTER UPDATE ON lists FOR EACH ROW WHEN (trim_array(NEW.entries, 1) <> OLD.entries) EXECUTE FUNCTION gap();
	ALTER TABLE counter ENABLE ALWAYS TRIGGER gap; ALTER TABLE registers ENABLE ALWAYS TRIGGER gap; ALTER TABLE lists ENABLE ALWAYS TRIGGER gap`

// subscriber is a PostgreSQL outside the cluster that subscribes to the workloads' tables. No fault hits it.
type subscriber struct{ db *pgx.Conn }

func newSubscriber(t testing.TB, c *testcluster.Cluster) *subscriber {
	execAll(t, c.Node(1).Connect(), counterTable, "INSERT INTO counter VALUES (1, 0)", "CREATE PUBLICATION soak FOR TABLE "+strings.Join(published, ", "))
	server := testpg.New(t, "fsync=off", "wal_retrieve_retry_interval=300ms", "max_wal_size=128MB")
	db, err := pgx.Connect(t.Context(), server.DSN("postgres"))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close(context.Background())) })
	execSQL(t, db, subscriberSchema)
	execSQL(t, db, "CREATE SUBSCRIPTION soak CONNECTION "+mtm.QuoteLiteral(c.Node(publisher).PgURL())+" PUBLICATION soak WITH (synchronous_commit = local)")
	await(t, c, "the subscriber's first copy", func() error {
		if left := one[int](t, db, "SELECT count(*) FROM pg_subscription_rel WHERE srsubstate NOT IN ('s', 'r')"); left > 0 {
			return fmt.Errorf("%d tables are left", left)
		}
		return nil
	})
	return &subscriber{db}
}

// strikePublisher kills that node, lets it recover, and cuts it off. Each time it misses several updates of one row.
func (w *workloads) strikePublisher(t testing.TB, in *faults.Injector) error {
	miss := func() {
		w.c.Node(1).WaitFor("the publisher's exclusion", func(s testcluster.Status) bool { return !slices.Contains(s.GenMembers, publisher) })
		db := w.c.Node(1).Connect()
		for range 3 {
			execSQL(t, db, "UPDATE counter SET version = version + 1; UPDATE counter SET version = version + 1")
		}
		require.NoError(t, db.Close(t.Context()))
	}
	in.Note("kill the publisher", publisher)
	w.c.Node(publisher).Kill()
	miss()
	if err := in.Mend(t.Context()); err != nil {
		return err
	}
	in.Note("cut the publisher off", publisher)
	w.c.Partition("1,2/3")
	miss()
	return nil
}

// check waits until the subscriber has the rows of another node than its own. Without a gap it has then seen every update.
func (s *subscriber) check(t testing.TB, c *testcluster.Cluster) {
	other := c.Node(1).ConnectPg()
	for _, table := range published {
		sql := "SELECT format('%s rows, hash %s', count(*), sum(hashtextextended(t::text, 0))) FROM " + table + " t"
		want := one[string](t, other, sql)
		require.NoError(t, awaitFor(c, 3*patience, "the subscriber's "+table, func() error {
			if got := one[string](t, s.db, sql); got != want {
				return fmt.Errorf("it has %s, the cluster %s", got, want)
			}
			return nil
		}))
	}
	require.NoError(t, other.Close(t.Context()))
	require.Empty(t, one[[]string](t, s.db, "SELECT ARRAY(SELECT change FROM gaps LIMIT 10)"), "updates that the subscriber got out of turn")
	t.Logf("subscriber: %d updates in order", one[int](t, s.db,
		"SELECT sum(version)::int FROM (SELECT version FROM counter UNION ALL SELECT version FROM registers UNION ALL SELECT cardinality(entries) FROM lists) v"))
}
