package disks

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/internal/pg/fulldisk"
	"mtm/internal/process/durable"
	"mtm/internal/testutil/testpg"
)

// serverWith starts a PostgreSQL that has one directory on a small disk.
func serverWith(t *testing.T, small testpg.SmallDisk, dir string) *server {
	postgres := testpg.New(t)
	postgres.Stop()
	small.Take(t, filepath.Join(postgres.Dir, dir))
	require.NoError(t, postgres.Start())
	conn, err := pgx.Connect(t.Context(), postgres.DSN("postgres"))
	require.NoError(t, err)
	t.Cleanup(func() { localpg.CloseNow(conn) })
	pg, err := newServer(t.Context(), conn)
	require.NoError(t, err)
	return pg
}

// mtmd's user usually may not look into PostgreSQL's data directory, and so not at pg_wal.
func TestAHiddenWALIsFoundOnTheDiskOfTheData(t *testing.T) {
	pg := serverWith(t, testpg.NewSmallDisk(t, 200*mib), "data")
	require.NoError(t, pg.findWAL(t.Context()))
	all := findDisks(t.TempDir(), pg)
	require.True(t, pg.walWithData)
	require.Len(t, all, 2)
	require.Equal(t, holdsData|holdsWAL, all[1].role)
}

func TestADiskThatOnlyPostgreSQLSees(t *testing.T) {
	small := testpg.NewSmallDisk(t, 200*mib)
	pg := serverWith(t, small, "data/pg_wal")
	pg.local = false
	wal := findDisks(t.TempDir(), pg)[2]
	tend := func(now occasion) (free int64) {
		now.pg, wal.probed = pg, wal.probed.Add(-lastProbe)
		require.NoError(t, wal.tend(t.Context(), now))
		free, _, err := durable.Space(string(small))
		require.NoError(t, err)
		return free
	}

	require.NoError(t, pg.findWAL(t.Context()))
	require.False(t, pg.walWithData)
	tend(occasion{alarm: true})
	require.Equal(t, pieces, wal.count())
	require.Empty(t, wal.problems())
	require.NoError(t, os.Remove(filepath.Join(pg.dir, string(fulldisk.InWAL)+"0")))
	wal.listed = wal.listed.Add(-listEvery)
	tend(occasion{})
	require.FileExists(t, filepath.Join(pg.dir, string(fulldisk.InWAL)+"0"))
	probes := wal.probes
	tend(occasion{})
	require.Equal(t, probes, wal.probes, "a disk that is not full is left alone")

	emptied := []func(){small.Fill(t, 0)}
	require.GreaterOrEqual(t, tend(occasion{alarm: true}), int64(segment))
	require.Contains(t, wal.problems()[0].Message, "pg_wal is full")
	for range pieces {
		emptied = append(emptied, small.Fill(t, 0))
		tend(occasion{})
	}
	require.Equal(t, pieces/2, wal.count())
	require.GreaterOrEqual(t, tend(occasion{needed: true}), int64(segment))

	for _, empty := range emptied {
		empty()
	}
	before := tend(occasion{})
	require.Equal(t, pieces, wal.count())
	require.Empty(t, wal.problems())

	require.NoError(t, fulldisk.ReleaseAll(t.Context(), pg.conn))
	after, _, err := durable.Space(string(small))
	require.NoError(t, err)
	require.GreaterOrEqual(t, after-before, wal.reserve())
}

func TestTheJournalTakesItsOwnRoom(t *testing.T) {
	small := testpg.NewSmallDisk(t, 200*mib)
	own := findDisks(string(small), nil)[0]
	require.NoError(t, own.tend(t.Context(), occasion{}))
	before := ForJournal(string(small), nil)
	small.Fill(t, 0)
	require.NoError(t, before("create"))
	require.NoError(t, os.WriteFile(filepath.Join(string(small), "segment"), make([]byte, segment), 0o600))
	require.FileExists(t, localShelf(small).path(0), "it takes no more than it needs")
}

func TestNeedWaitsForTheNextLook(t *testing.T) {
	small := testpg.NewSmallDisk(t, 200*mib)
	k := New(Config{
		DataDir: string(small), IsNode: func() bool { return false }, Grown: func() int64 { return 0 }, Log: slog.New(slog.DiscardHandler),
	})
	k.disks = findDisks(string(small), nil)
	require.NoError(t, k.look(t.Context()))
	require.Nil(t, k.Need(), "no disk is full")
	for range pieces {
		small.Fill(t, 0)
		require.NoError(t, k.look(t.Context()))
	}
	require.NotNil(t, k.Full())

	done := k.Need()
	select {
	case <-done:
		t.Fatal("nothing has looked at the disk yet")
	default:
	}
	require.NoError(t, k.look(t.Context()))
	<-done
}

func TestADiskIsMeasuredWithoutBeingFilled(t *testing.T) {
	small := testpg.NewSmallDisk(t, 200*mib)
	pg := serverWith(t, small, "data/pg_wal")
	for _, left := range []int64{70 * mib, 0} {
		small.Fill(t, left)
		free, err := pg.shelf(fulldisk.InWAL).Free(t.Context())
		require.NoError(t, err)
		require.InDelta(t, left, free, mib)
	}
	made, err := filepath.Glob(filepath.Join(pg.wal(), "xlogtemp*"))
	require.NoError(t, err)
	require.Empty(t, made)
}

func TestWritersAreAbortedUntilTheyHaveEnded(t *testing.T) {
	postgres := testpg.New(t)
	connect := func() *pgx.Conn {
		conn, err := pgx.Connect(t.Context(), postgres.DSN("postgres"))
		require.NoError(t, err)
		t.Cleanup(func() { localpg.CloseNow(conn) })
		return conn
	}
	write := func(conn *pgx.Conn) {
		require.NoError(t, conn.PgConn().Exec(t.Context(), "ROLLBACK; BEGIN; SELECT pg_current_xact_id()").Close())
	}
	var aborted []uint32
	k, early := New(Config{Abort: func(pid int32, _ *mtm.Error) { aborted = append(aborted, uint32(pid)) }}), connect()
	write(early)
	require.NoError(t, k.follow(t.Context(), true), "PostgreSQL is not known yet")
	k.pg = &server{conn: connect()}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	require.Error(t, k.follow(ended, true))
	require.NoError(t, k.follow(t.Context(), true))
	write(connect())
	require.NoError(t, k.follow(t.Context(), true))
	write(early)
	require.NoError(t, k.follow(t.Context(), true))
	require.Equal(t, []uint32{early.PgConn().PID(), early.PgConn().PID()}, aborted)
}
