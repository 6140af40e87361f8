package scenario

import (
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// pledging is a writer on node 1, whose links are so slow that a client of node 2 would see it lag.
type pledging struct {
	*testing.T
	c      *testcluster.Cluster
	writer *pgx.Conn
	rows   int
}

const countPledged = "SELECT count(*) FROM pledged"

func (p *pledging) pledges() float64 { return counter(p.T, p.c.Node(2), "mtm_pledges_total") }

// insert commits a row after the statements before, and reports whether node 2 has pledged for it.
func (p *pledging) insert(before string) bool {
	was := p.pledges()
	execSQL(p, p.writer, before+"INSERT INTO pledged VALUES (false)")
	p.rows++
	return p.pledges() > was
}

func (p *pledging) insertUntilPledged(before string) {
	await(p, p.c, "a pledge", func() error {
		if p.insert(before) {
			return nil
		}
		return errors.New("node 2 has voted without one")
	})
}

// readersWait: nobody can tell that a commit was answered before node 2 had it.
func readersWait(t *testing.T, c *testcluster.Cluster) {
	p, reader := &pledging{T: t, c: c, writer: c.Node(1).Connect()}, c.Node(2).Connect()
	execSQL(t, p.writer, `CREATE TABLE pledged (stalls bool);
		CREATE FUNCTION stalled(stalls bool) RETURNS bool IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
			WHILE stalls AND EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND objid = 77) LOOP PERFORM pg_sleep(0.01); END LOOP;
			RETURN true; END $$;
		CREATE INDEX ON pledged (stalled(stalls))`)

	waits := counter(t, c.Node(2), "mtm_reader_waits_total")
	await(t, c, "a reader that comes before its node has committed", func() error {
		p.insertUntilPledged("")
		require.Equal(t, p.rows, one[int](t, reader, countPledged))
		if counter(t, c.Node(2), "mtm_reader_waits_total") == waits {
			return errors.New("it did not have to wait")
		}
		return nil
	})

	neighbour := c.Node(1).Connect()
	p.insertUntilPledged("SELECT pg_advisory_xact_lock(5); ")
	require.True(t, one[bool](t, neighbour, "SELECT pg_try_advisory_xact_lock(5)"), "the lock has ended with its transaction")
	p.insertUntilPledged("")
	execAll(t, neighbour, "BEGIN; LOCK pledged NOWAIT; ROLLBACK")

	p.insertUntilPledged("")
	direct := c.Node(2).ConnectPg()
	for range 3 { // by its login, and then by the list of sessions
		require.False(t, p.insert(""), "a direct connection cannot be made to wait")
		require.Equal(t, p.rows, one[int](t, direct, countPledged))
	}
	require.NoError(t, direct.Close(t.Context()))
	p.thirdNodeStalls(reader)
}

// thirdNodeStalls: a reader does not wait for a commit that waits for node 3.
func (p *pledging) thirdNodeStalls(reader *pgx.Conn) {
	obstacle := p.c.Node(3).ConnectPg()
	execSQL(p, obstacle, "SELECT pg_advisory_lock(77)")
	p.insertUntilPledged("")
	committed := make(chan error, 1)
	go func() { committed <- execIn(p.Context(), p.writer, false, "INSERT INTO pledged VALUES (true)") }()
	await(p, p.c, "the stall", func() error {
		if one[bool](p, obstacle, "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND now() - xact_start > '100 ms')") {
			return nil
		}
		return errors.New("node 3 has not begun")
	})
	require.Equal(p, p.rows, one[int](p, reader, countPledged))
	require.Empty(p, committed)
	require.NoError(p, obstacle.Close(p.Context()))
	require.NoError(p, <-committed)
	require.Equal(p, p.rows+1, one[int](p, reader, countPledged))
}
