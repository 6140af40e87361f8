package reporting

import (
	"sync"
	"time"

	"mtm/internal/operator/overview"
)

// storageShown is for how long after the last one storage errors are a warning.
const storageShown = 20 * time.Second

// StorageErrors makes a warning of the errors that the node's own clients get from its files. No other node hears of those.
type StorageErrors struct {
	Count func() int64

	mu    sync.Mutex
	count int64
	until time.Time
}

// Recent reports whether the count has lately grown.
func (s *StorageErrors) Recent() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if count := s.Count(); count != s.count {
		s.count, s.until = count, time.Now().Add(storageShown)
	}
	return time.Now().Before(s.until)
}

// Problems has the warning, if the count has lately grown.
func (s *StorageErrors) Problems() []overview.Warning {
	if !s.Recent() {
		return nil
	}
	return []overview.Warning{warn(overview.CodeStorage, "statements of its clients fail, because PostgreSQL cannot read or write a file of a table or an index",
		"See the log of its PostgreSQL. Move the clients to another node with mtmctl drain, and remove the cause.")}
}
