package events

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/admin/overview"
)

const formatOne = `{"format":1}
{"node":2,"seq":7,"time":"2030-01-02T03:04:05Z","kind":"generation","severity":"notice","message":"old","generation":{"num":3,"members":[2],"configured":[1,2]}}
`

// session opens the log in dir, records the messages, closes it, and returns the messages of all events.
func session(dir string, messages ...string) (all []string) {
	l := Open(dir, 2, slog.New(slog.DiscardHandler))
	defer l.Close()
	for _, m := range messages {
		l.Record(overview.Event{Kind: overview.EventStatus, Message: m})
	}
	for _, e := range l.All() {
		all = append(all, e.Message)
	}
	return all
}

func withFile(t *testing.T, text string) (dir string) {
	dir = t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, FileName), []byte(text), 0o600))
	return dir
}

func TestEventsOutlastRestartsAndATornLine(t *testing.T) {
	dir := withFile(t, formatOne+`{"node":2,"seq":8,"ti`)
	session(dir, "a", "b")
	session(dir, "c")
	require.Equal(t, []string{"old", "a", "b", "c"}, session(dir))
}

func TestFileOfALaterFormatIsLeftAlone(t *testing.T) {
	const later = "{\"format\":2}\nanything\n"
	dir := withFile(t, later)
	require.Equal(t, []string{"a"}, session(dir, "a"))
	text, err := os.ReadFile(filepath.Join(dir, FileName))
	require.NoError(t, err)
	require.Equal(t, later, string(text))
}

func TestFloodOfOneKindKeepsTheOthers(t *testing.T) {
	dir := withFile(t, formatOne)
	flood := strings.Fields(strings.Repeat("x ", Limit+10) + "last")
	session(dir, flood...)
	all := session(dir)
	require.Len(t, all, Limit)
	require.Equal(t, []string{"old", "last"}, []string{all[0], all[Limit-1]})
}

func TestFileIsBoundedAndMendedAfterAFailure(t *testing.T) {
	f := newFile(t.TempDir())
	var kept []overview.Event
	add := func(n int) error {
		for range n {
			kept = append(kept, overview.Event{Seq: uint64(len(kept) + 1)})
		}
		return f.write(kept[max(len(kept)-Limit, 0):])
	}
	lines := func() int {
		text, err := os.ReadFile(f.path)
		require.NoError(t, err)
		return bytes.Count(text, []byte("\n")) - 1
	}
	for _, want := range []int{900, 1800, Limit} {
		require.NoError(t, add(900))
		require.Equal(t, want, lines())
	}
	require.NoError(t, os.Remove(f.path))
	require.Error(t, add(1))
	require.NoError(t, add(0))
	require.Equal(t, Limit, lines())
}

func TestLoggerRecordsMarkedMessagesAtAnyLogLevel(t *testing.T) {
	var out bytes.Buffer
	l := Open(t.TempDir(), 2, slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelError})))
	log := l.Logger().With("peer", 3)
	log.Info("no event")
	log.Info("draining", Key, overview.EventDrain)
	log.Error("failed", "error", errors.New("a\x00\xff"+strings.Repeat("é", maxMessage)), Key, overview.EventMtmd)
	l.Close()
	all := l.All()
	require.Len(t, all, 2)
	require.Equal(t, overview.Event{Node: 2, Seq: 1, Time: all[0].Time, Kind: overview.EventDrain, Severity: overview.Notice, Message: "draining (peer: 3)"}, all[0])
	require.Equal(t, overview.Critical, all[1].Severity)
	require.True(t, utf8.ValidString(all[1].Message) && len(all[1].Message) < maxMessage+10 && !strings.Contains(all[1].Message, "\x00"))
	require.Equal(t, 1, strings.Count(out.String(), "\n"), "the log keeps its level")
}

func FuzzFile(f *testing.F) {
	f.Add(formatOne)
	f.Add("\x00\x00\n{\"seq\":18446744073709551615}\n")
	f.Fuzz(func(t *testing.T, text string) {
		all := session(withFile(t, text), "new")
		require.Equal(t, "new", all[len(all)-1])
	})
}

func TestEventsQuoteNoValue(t *testing.T) {
	const kept = "slot: ERROR: it is active (SQLSTATE 55006)"
	dir := withFile(t, strings.Replace(formatOne, `"old"`, `"it failed, for 5 s: ERROR: secret (SQLSTATE 22012)"`, 1))
	l := Open(dir, 2, slog.New(slog.DiscardHandler))
	l.Logger().Warn("it failed", Key, overview.EventWarning, "error", &pgconn.PgError{Code: "22012", Message: "secret"})
	l.Close()
	session(dir, kept)
	require.Equal(t, []string{"it failed, for 5 s: division_by_zero (SQLSTATE 22012)", "it failed (error: division_by_zero (SQLSTATE 22012))", kept}, session(dir))
}
