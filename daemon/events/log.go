package events

import (
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"mtm/admin/overview"
	"mtm/internal/mtm"
	"mtm/internal/process/retry"
)

var taskStore = retry.Task{
	Failure: "could not store events", Level: slog.LevelWarn,
	Hint: "Check the disk of data_dir. Until then new events are lost when mtmd stops.",
}

const (
	// Limit is how many events a node keeps.
	Limit = 1000
	// maxMessage bounds an event's text, in bytes.
	maxMessage = 1000
	// retryEvery is the pause after the file could not be written.
	retryEvery = 5 * time.Second
)

// Log is a node's events. It is safe for concurrent use.
type Log struct {
	node   mtm.NodeID
	logger *slog.Logger
	wake   chan struct{} // capacity 1
	stop   chan struct{}
	writer sync.WaitGroup

	mu     sync.Mutex
	events []overview.Event // the oldest first
	seq    uint64           // of the newest
}

// Open reads the events in dir, which the caller has locked, and stores new ones there until Close. A file that cannot be used is
// reported to logger and left as it is; events are then kept in memory only.
func Open(dir string, node mtm.NodeID, logger *slog.Logger) *Log {
	l := &Log{node: node, logger: logger, wake: make(chan struct{}, 1), stop: make(chan struct{})}
	f := newFile(dir)
	if err := f.read(l.keep); err != nil {
		logger.Warn("new events are not stored: remove the file and restart mtmd to store them again", "file", f.path, "error", err)
		return l
	}
	l.writer.Go(func() { l.store(f) })
	return l
}

// Close stores what was recorded.
func (l *Log) Close() {
	close(l.stop)
	l.writer.Wait()
}

// Record adds an event. It sets the event's node, number and time.
func (l *Log) Record(e overview.Event) {
	if len(e.Message) > maxMessage {
		e.Message = e.Message[:maxMessage] + "..."
	}
	e.Message = strings.ToValidUTF8(strings.ReplaceAll(e.Message, "\x00", ""), "\uFFFD") // PostgreSQL and protobuf refuse both
	l.mu.Lock()
	e.Node, e.Seq, e.Time = int(l.node), l.seq+1, time.Now().UTC().Truncate(time.Microsecond)
	l.keep(e)
	l.mu.Unlock()
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// keep adds e. Beyond Limit the oldest event of the most frequent kind goes, so that a flood of one kind does not erase the others.
func (l *Log) keep(e overview.Event) {
	l.events, l.seq = append(l.events, e), max(l.seq, e.Seq)
	if len(l.events) <= Limit {
		return
	}
	counts := map[overview.EventKind]int{}
	var most overview.EventKind
	for _, old := range l.events {
		if counts[old.Kind]++; counts[old.Kind] > counts[most] {
			most = old.Kind
		}
	}
	at := slices.IndexFunc(l.events, func(old overview.Event) bool { return old.Kind == most })
	l.events = slices.Delete(l.events, at, at+1)
}

// All returns the events, the oldest first.
func (l *Log) All() []overview.Event {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.events)
}

// Seq is the number of the newest event; 0: there is none.
func (l *Log) Seq() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.seq
}

// store keeps the file up to date until Close.
func (l *Log) store(f *file) {
	var again <-chan time.Time // nil: the last write succeeded
	for stopped := false; !stopped; {
		select {
		case <-l.wake:
		case <-again:
		case <-l.stop:
			stopped = true
		}
		err := f.write(l.All())
		if err == nil {
			again = nil
			continue
		}
		taskStore.Failed(l.logger, err, "file", f.path)
		again = time.After(retryEvery)
	}
}
