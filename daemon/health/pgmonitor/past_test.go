package pgmonitor

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/coordinator/journal"
	"mtm/daemon/store"
	"mtm/sql/schema"
)

func TestAnotherRunOfPostgres(t *testing.T) {
	was := server{started: "a", timeline: 2, lsn: 100, stamp: 7}
	require.True(t, server{"a", 2, 101, 8}.continues(was))
	for _, now := range []server{{"b", 2, 100, 7}, {"a", 3, 100, 7}, {"a", 2, 99, 7}, {"a", 2, 200, 6}} {
		require.False(t, now.continues(was), "%+v", now)
	}

	var c checked
	c.set(was, nil)
	before := c.get()
	c.advance(before, server{"a", 2, 300, 9})
	c.advance(before, server{"a", 2, 200, 8})
	require.Equal(t, server{"a", 2, 300, 9}, c.get().server, "asked at the same time, and answered earlier")
	c.set(was, nil)
	c.advance(before, server{"a", 2, 400, 9})
	require.Equal(t, was, c.get().server, "answered before the last check")
}

func TestMark(t *testing.T) {
	const (
		killed  = `{"system_identifier":"7","timeline":2,"lsn":100,"clean":false}` // as 0.1.0 to 0.5.0 write it
		stopped = `{"system_identifier":"7","timeline":2,"lsn":100,"clean":true}`
		noted   = `{"format":1,"life":3,"record":50}`
	)
	note := func(life, record uint64) schema.JournalMark {
		return schema.JournalMark{ID: "a", Life: life, Record: record}
	}
	for name, c := range map[string]struct {
		mark  string
		note  schema.JournalMark
		now   server
		from  uint64
		older bool
	}{
		"never seen":                  {mark: `{}`, now: server{timeline: 1}, from: 9},
		"earlier release":             {mark: killed, now: server{timeline: 2, lsn: 100}, from: 9},
		"earlier release, back":       {mark: killed, now: server{timeline: 2, lsn: 99}, older: true},
		"promoted after a clean stop": {mark: stopped, now: server{timeline: 3, lsn: 200}},
		"promoted after a crash":      {mark: killed, now: server{timeline: 3, lsn: 200}, older: true},
		"the last note":               {mark: noted, note: note(3, 50), from: 1},
		"a note that was not saved":   {mark: noted, note: note(4, 60), from: 55},
		"no note":                     {mark: `{"format":1}`, older: true},
		"an earlier note":             {mark: noted, note: note(3, 49), now: server{lsn: 1 << 60, stamp: 99}, older: true},
		"an earlier start":            {mark: noted, note: note(2, 50), older: true},
		"before the checkpoint":       {mark: noted, note: note(3, 50), from: 52, older: true},
	} {
		t.Run(name, func(t *testing.T) {
			var n notes
			require.NoError(t, n.load([]byte(c.mark)))
			require.Equal(t, c.older, n.get().lacking(c.note, c.now, c.from) != "")
		})
	}
}

func TestWhenANoteIsDue(t *testing.T) {
	j, err := journal.Open(t.TempDir(), journal.Options{})
	require.NoError(t, err)
	defer func() { require.NoError(t, j.Close()) }()
	mon := New(Config{Journal: j, Store: store.New(store.Config{Journal: j})})
	n := &mon.notes
	require.True(t, n.due(0))
	require.True(t, n.due(0), "until the first has been written")
	require.NoError(t, n.noted(schema.JournalMark{Record: 10}))
	require.False(t, n.due(11))
	n.at = n.at.Add(-noteEvery)
	require.False(t, n.due(10), "an idle node writes nothing")
	require.True(t, n.due(11))

	ended, cancel := context.WithCancel(t.Context())
	cancel()
	require.NoError(t, mon.AwaitNote(ended, 10))
	require.ErrorIs(t, mon.AwaitNote(ended, 12), context.Canceled)
	require.True(t, n.due(12), "a checkpoint waits")
	limited, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	waited := make(chan error)
	go func() { waited <- mon.AwaitNote(limited, 12) }()
	require.NoError(t, n.noted(schema.JournalMark{Record: 12}))
	require.NoError(t, <-waited)
	require.False(t, n.due(13))
}
