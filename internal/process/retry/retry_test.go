package retry_test

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/internal/process/retry"
)

var errRefused = errors.New("refused")

type fixture struct {
	now   time.Time
	board *retry.Board
	log   *slog.Logger
	out   strings.Builder
}

func newFixture() *fixture {
	f := &fixture{now: time.Unix(1e9, 0)}
	f.board = retry.NewBoard(func() time.Time { return f.now })
	f.log = f.board.Logger(slog.New(slog.NewTextHandler(&f.out, nil))).With("part", "test")
	return f
}

func (f *fixture) fail(task retry.Task, times int, apart time.Duration) {
	for range times {
		f.now = f.now.Add(apart)
		task.Failed(f.log, errRefused)
	}
}

func TestOnlyLastingFailuresAreStuck(t *testing.T) {
	for name, c := range map[string]struct {
		slow  bool
		times int
		apart time.Duration
		stuck bool
	}{
		"a short burst":        {times: 100, apart: time.Millisecond},
		"a coincidence":        {times: 2, apart: retry.Patience},
		"unrelated failures":   {times: 10, apart: retry.Lapse + time.Second},
		"a loop":               {times: 6, apart: time.Second, stuck: true},
		"a loop of long tries": {slow: true, times: 3, apart: time.Hour, stuck: true},
	} {
		f := newFixture()
		f.fail(retry.Task{Failure: "could not", Slow: c.slow}, c.times, c.apart)
		require.Equal(t, c.stuck, len(f.board.Stuck()) == 1, name)
	}
}

func TestFailuresEnd(t *testing.T) {
	f, quick, slow := newFixture(), retry.Task{Failure: "quick"}, retry.Task{Failure: "slow", Slow: true}
	f.fail(slow, 6, time.Second)
	f.fail(quick, 6, time.Second)
	require.Len(t, f.board.Stuck(), 2)
	f.now = f.now.Add(retry.Lapse + time.Second)
	require.Equal(t, []retry.Stuck{{Task: slow, Err: errRefused, Since: time.Unix(1e9+1, 0)}}, f.board.Stuck())
	slow.Succeeded(f.log)
	require.Empty(t, f.board.Stuck())

	f.fail(quick, 6, time.Second)
	f.board.Excuse()
	f.fail(quick, 4, time.Second)
	require.Empty(t, f.board.Stuck(), "what failed before the excuse does not count")
	f.fail(quick, 2, time.Second)
	require.Len(t, f.board.Stuck(), 1)
}

func TestARepeatedErrorIsLoggedTwiceAMinute(t *testing.T) {
	f, task := newFixture(), retry.Task{Failure: "could not", Level: slog.LevelWarn}
	f.fail(task, 60, time.Second)
	task.Failed(f.log, errors.New("another"))
	require.Equal(t, 2, strings.Count(f.out.String(), `msg="could not; retrying" part=test error=refused`))
	require.Contains(t, f.out.String(), "error=another")
}
