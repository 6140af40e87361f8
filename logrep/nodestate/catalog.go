package nodestate

import (
	"sync"
	"sync/atomic"

	"mtm/internal/mtm"
)

// Catalog is what Capture, Applier, Finisher and Recoverer of one node know together: of its tables, which are asked for again
// after each DDL, and of the rows that transactions in flight change. Give all of them the same one.
//
// Each database has a view of its own. DDL in one counts for all, since they share their roles.
type Catalog struct {
	*common
	database mtm.DatabaseID
}

// common is what the views share.
type common struct {
	now    atomic.Pointer[State]
	Rivals Rivals
	Naming Naming
	mu     sync.Mutex
	ddl    map[mtm.GID]bool // prepared here, and may change tables
	user   map[mtm.GID]bool // see Announces

	commits map[mtm.GID]func() // those of ddl that are Committing, with the result of Ending
	ending  atomic.Int32       // the calls of Ending that are not over
	Changes Changes
	Backlog Backlog
}

// State is what is known between two DDLs.
type State struct {
	mu     sync.Mutex
	tables map[string]*TableFacts // by quoted name
	others map[mtm.DatabaseID]*State
}

// NewCatalog makes a Catalog that knows nothing yet.
func NewCatalog() *Catalog {
	c := &Catalog{common: &common{ddl: map[mtm.GID]bool{}, user: map[mtm.GID]bool{}, commits: map[mtm.GID]func(){}}}
	c.Changed()
	return c
}

func NewState() *State { return &State{tables: map[string]*TableFacts{}} }

// Changed: the tables may be different from now on.
func (c *Catalog) Changed() { c.now.Store(NewState()) }

// Current is what is known of tables until the next DDL.
func (c *Catalog) Current() *State {
	home := c.now.Load()
	if c.database == mtm.HomeDatabase {
		return home
	}
	home.mu.Lock()
	defer home.mu.Unlock()
	if home.others == nil {
		home.others = map[mtm.DatabaseID]*State{}
	}
	if home.others[c.database] == nil {
		home.others[c.database] = NewState()
	}
	return home.others[c.database]
}

// In is the view of a database. c may be nil.
func (c *Catalog) In(id mtm.DatabaseID) *Catalog {
	if c == nil || c.database == id {
		return c
	}
	return &Catalog{c.common, id}
}

// State is another after each transaction with DDL that PostgreSQL commits here, before anybody hears of the commit. c may be nil.
func (c *Catalog) State() any {
	if c == nil {
		return nil
	}
	return c.now.Load()
}

// Prepared: gid, prepared here, may change tables when it is committed.
func (c *Catalog) Prepared(gid mtm.GID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ddl[gid] = true
}

// Committing precedes the commit of gid in PostgreSQL. Finished or Released must follow. c may be nil.
func (c *Catalog) Committing(gid mtm.GID) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ddl[gid] && c.commits[gid] == nil {
		c.commits[gid] = c.Ending()
	}
}

// Released says that gid has ended, in whatever way.
func (c *Catalog) Released(gid mtm.GID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if ended := c.commits[gid]; ended != nil {
		delete(c.commits, gid)
		ended()
	}
}

// Ending precedes the end of a transaction that may change tables. The result must be called afterwards. c may be nil.
func (c *Catalog) Ending() (ended func()) {
	if c == nil {
		return func() {}
	}
	c.ending.Add(1)
	return func() {
		c.Changed()
		c.ending.Add(-1)
	}
}

// Settling reports whether PostgreSQL may have committed DDL that State does not show yet. Ask it before State. c may be nil.
func (c *Catalog) Settling() bool { return c != nil && c.ending.Load() > 0 }

// Finished: PostgreSQL has committed gid or rolled it back. It is called before anybody hears of that: who depends on gid
// asks again.
func (c *Catalog) Finished(gid mtm.GID) {
	c.Rivals.Leave(gid)
	c.Naming.Leave(gid)
	c.Released(gid)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ddl[gid] {
		delete(c.ddl, gid)
		c.Changed()
	}
}

func (s *State) Get(name string) *TableFacts {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.tables[name]
}

func (s *State) Put(name string, f *TableFacts) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tables[name] = f
}

// Names are those of at most n tables.
func (s *State) Names(n int) (names []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name := range s.tables {
		if len(names) == n {
			break
		}
		names = append(names, name)
	}
	return names
}

// Announces says that gid announces, or orders, something about a user's transaction: when it ends, mtm.prepared is to be
// looked at. It is said before the user's transaction can be prepared.
func (c *Catalog) Announces(gid mtm.GID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.user[gid] = true
}

func (c *Catalog) IsAnnouncing(gid mtm.GID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.user[gid]
}

// AnnouncesNot takes that back: gid was not prepared, nor is anything that it was to announce.
func (c *Catalog) AnnouncesNot(gid mtm.GID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.user, gid)
}
