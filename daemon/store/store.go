package store

import (
	"strconv"
	"time"

	"mtm/coordinator/journal"
	"mtm/internal/mtm"
)

// Config says whose state a Store keeps, and where.
type Config struct {
	NodeID  mtm.NodeID
	Cluster string
	DataDir string // for messages
	Journal *journal.Journal
}

// Store reads and writes the node's identity in the journal.
type Store struct{ cfg Config }

// New makes a Store.
func New(cfg Config) *Store { return &Store{cfg: cfg} }

// AddAnew is the remedy for a node whose stored state is of no more use.
const AddAnew = "run mtmctl reinit with this node's ID"

const postgresKey = "postgres"

// PostgresMark is how far PostgreSQL has been, as package pgmonitor encodes it; nil: there is none.
func (s *Store) PostgresMark() ([]byte, error) { return s.cfg.Journal.Get(postgresKey) }

// SavePostgresMark makes it durable; nil removes it.
func (s *Store) SavePostgresMark(text []byte) error { return s.cfg.Journal.Put(postgresKey, text) }

// ResetIncarnation continues the count from the clock, above every incarnation of an earlier node with the same number.
func (s *Store) ResetIncarnation() error {
	return s.cfg.Journal.Put(incarnationKey, strconv.AppendInt(nil, time.Now().Unix(), 10))
}

// Numbers lists a set of nodes for JSON; it is never nil.
func Numbers(s mtm.NodeSet) []int {
	out := make([]int, 0, s.Len())
	for _, id := range s.IDs() {
		out = append(out, int(id))
	}
	return out
}
