package verify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/internal/compare/indexprobe"
	"mtm/internal/compare/printed"
)

// This file makes the checks of Run in small steps, so that a comparison can rest between two steps, and go on in other sessions.

// Stage is a part of the comparison of one database. The values are stored, and never change.
type Stage uint32

// The stages, in their order. Indexes come before rows, because a range of rows is read through an index.
const (
	Definitions Stage = iota
	Indexes
	Rows
	Finished
)

// Cursor is where the next step begins. The zero value is the beginning of a database.
type Cursor struct {
	Stage  Stage
	Object string        // the step takes the first index or table whose name is not before this one
	After  []string      // the last key of the table that was compared; none: its first key is next
	Offset int64         // pages or rows of the object that are done
	Size   int64         // pages or rows for the step; 0: the first size
	Least  time.Duration // that a step of the object has taken; 0: none was taken

	Round    uint32   // how often the object has been gone through
	Reported []string // the nodes that are known to be wrong in the table
	Open     []int32  // of a sweep: the buckets that no earlier round has found equal
	Sums     []uint64 // of a sweep: the digests of the round so far, by node and then by bucket
}

// Skip moves the cursor behind its object.
func (c *Cursor) Skip() {
	if c.Stage == Definitions {
		*c = Cursor{Stage: Indexes}
		return
	}
	*c = Cursor{Stage: c.Stage, Object: c.Object + "\x01"} // the next name in byte order
}

// nextRound goes through the object once more.
func (c *Cursor) nextRound() {
	*c = Cursor{Stage: c.Stage, Object: c.Object, Round: c.Round + 1, Reported: c.Reported}
}

// String names what the next step compares.
func (c Cursor) String() string {
	if c.Stage == Definitions {
		return "the definitions"
	}
	return c.Object
}

const (
	stepTime   = 50 * time.Millisecond
	firstPages = 64
	firstRows  = 1000
	maxStep    = 1 << 24
)

// advance chooses the next size, so that a step takes stepTime to four times as long, beside what even the smallest step costs. That is the round
// trips to distant nodes, or the reading of an index with few different keys: smaller steps would only repeat it more often.
func (c *Cursor) advance(size, first int64, took time.Duration) {
	c.Offset, c.Size, c.Least = c.Offset+size, size, min(cmp.Or(c.Least, took), took)
	switch {
	case took < 2*c.Least+stepTime:
		c.Size = min(2*size, maxStep)
	case took > 4*(c.Least+stepTime):
		c.Size = max(size/2, first)
	}
}

// ErrListing is wrapped by the error of a step that could not list the objects of its stage.
var ErrListing = errors.New("could not list the tables or indexes")

// Stepper compares one database in steps. It lists the tables and the indexes once, so it is for a few seconds of work.
type Stepper struct {
	v       *verifier
	probers []*indexprobe.Prober
	indexes []map[string]indexState // by node
	tables  []table
	objects []sized // of the stage listed, by name
	listed  Stage
}

// sized is a table or an index, with its number of rows or pages.
type sized struct {
	name string
	size int64
}

// NewStepper takes a session with each node, which the caller closes. align must return when each node has committed all that any node had
// committed when it was called. So no difference is confirmed that a write in flight explains, however long that write takes.
func NewStepper(ctx context.Context, names []string, conns []*pgx.Conn, align func(context.Context) error) (*Stepper, error) {
	v := &verifier{Options: Options{}.withDefaults(), conns: conns, readers: make([]*printed.Reader, len(conns)), result: &Result{Nodes: names}, align: align}
	return &Stepper{v: v}, v.each(func(i int) error {
		_, err := conns[i].Exec(ctx, "SET search_path = pg_catalog; RESET client_encoding; "+settings)
		return err
	})
}

// Step compares what comes at the cursor, and moves the cursor on. After an error the cursor names the object that has failed.
func (s *Stepper) Step(ctx context.Context, c *Cursor) (*Result, error) {
	v := s.v
	v.result = &Result{Nodes: v.result.Nodes}
	if c.Stage == Definitions {
		err := v.definitions(ctx)
		if err == nil {
			c.Skip()
		}
		return v.result, err
	}
	if err := s.list(ctx, c.Stage); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrListing, err)
	}
	at, found := s.find(c.Object)
	if at == len(s.objects) {
		*c = Cursor{Stage: c.Stage + 1}
		return v.result, nil
	}
	if !found {
		*c = Cursor{Stage: c.Stage, Object: s.objects[at].name}
	}
	if c.Stage == Indexes {
		return v.result, s.checkIndex(ctx, c, s.objects[at].size)
	}
	return v.result, s.compareTable(ctx, c, s.tables[at])
}

func (s *Stepper) find(name string) (int, bool) {
	return slices.BinarySearchFunc(s.objects, name, func(o sized, name string) int { return strings.Compare(o.name, name) })
}

// Done estimates the share of the database that lies before the cursor, from 0 to 1. Indexes and rows count as a half each.
func (s *Stepper) Done(c Cursor) float64 {
	stages := float64(max(c.Stage, Indexes) - Indexes)
	if c.Stage != s.listed {
		return stages / 2
	}
	at, _ := s.find(c.Object)
	done, all := int64(0), int64(1)
	for i, o := range s.objects {
		if all += o.size; i < at {
			done += o.size
		} else if i == at && c.Round > 0 {
			done += o.size
		} else if i == at {
			done += min(c.Offset, o.size)
		}
	}
	return (stages + float64(done)/float64(all)) / 2
}

func (s *Stepper) list(ctx context.Context, stage Stage) (err error) {
	if s.listed == stage {
		return nil
	}
	if s.objects = nil; stage == Indexes {
		err = s.listIndexes(ctx)
	} else {
		err = s.listTables(ctx)
	}
	if err == nil {
		s.listed = stage
	}
	return err
}

func (s *Stepper) listIndexes(ctx context.Context) (err error) {
	var names []string
	s.probers, s.indexes, names, err = s.v.listIndexes(ctx)
	for _, name := range names {
		largest := slices.MaxFunc(pick(s.indexes, name), func(a, b indexState) int { return cmp.Compare(a.Bytes, b.Bytes) })
		s.objects = append(s.objects, sized{name, largest.Bytes / pageBytes})
	}
	return err
}

func (s *Stepper) listTables(ctx context.Context) error {
	large, err := s.v.largeTables(ctx)
	if err != nil {
		return err
	}
	if s.tables, err = s.v.commonTables(ctx); err != nil {
		return err
	}
	s.tables = append(s.tables, large...)
	slices.SortFunc(s.tables, func(a, b table) int { return strings.Compare(a.Name, b.Name) })
	for _, t := range s.tables {
		s.objects = append(s.objects, sized{t.Name, t.Estimate})
	}
	return nil
}
