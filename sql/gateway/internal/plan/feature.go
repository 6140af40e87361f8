package plan

import "mtm/sql/statement"

// Feature is a plug-in of a session, such as cluster-wide locking, that adds the gateway's own SQL around the client's statements and commits. Its
// methods must not block: work that waits belongs in a Job. Observe may be called while one of the feature's Jobs runs.
type Feature interface {
	// Statement may change or extend the plan of a statement. It is called at least once before each run of the statement.
	Statement(p *Plan)
	// Closing may add steps that a transaction runs just before it is prepared.
	Closing(c *Closing)
	// Observe tells this plug-in of the session, such as cluster-wide locking, that a statement has completed, a transaction has ended, or the like.
	Observe(e Event)
	// Chore returns housekeeping work that is due at the given moment, or nil. The session ignores the Job's error, unless the moment says otherwise.
	Chore(s *State, at Moment) Job
}

// Event is something that has happened in a session.
type Event struct {
	Kind  EventKind
	Text  string
	Stmts []*statement.Statement
}

// EventKind says what has happened in a session, such as a completed statement or the end of a transaction.
type EventKind uint8

// The events of a session about which its plug-ins (Feature) are notified.
const (
	Parsed     EventKind = iota // the client has sent Text, which consists of Stmts
	Completed                   // a statement of the client has succeeded, with the tag Text
	Undone                      // the transaction or a subtransaction may have ended
	NoSnapshot                  // the session holds no MVCC snapshot now, so its next statement takes a new one
	Notified                    // a notification has come on the channel Text
)

// Moment is a point in a session at which a plug-in may do follow-up work, such as releasing the cluster-wide locks of an ended transaction.
type Moment uint8

// The points in a session at which housekeeping work may run.
const (
	// AfterTransaction is when the gateway has committed or rolled back a transaction, but has not told the client yet. Housekeeping work at this
	// moment must not use the session's connection (Conn).
	AfterTransaction Moment = iota
	// BetweenRequests is when the client's last request is fully answered.
	BetweenRequests
	// BeforeLocalCommit is when a transaction is about to commit on this node alone. An error of the Job rolls it back.
	BeforeLocalCommit
	// BeforeClusterCommit is when a transaction is about to commit on all nodes, and has no permit yet. An error of the Job rolls it back.
	BeforeClusterCommit
	// OutsideTurn is when a request that may collide has ended without its node's turn, and its transaction stays open.
	OutsideTurn
)

// Passive is a Feature that adds nothing. A feature embeds it for the methods that it does not need.
type Passive struct{}

// Statement implements Feature.
func (Passive) Statement(*Plan) {}

// Closing implements Feature.
func (Passive) Closing(*Closing) {}

// Observe implements Feature.
func (Passive) Observe(Event) {}

// Chore implements Feature.
func (Passive) Chore(*State, Moment) Job { return nil }

// Planner decides, for each statement of one session, whether to forward, refuse or replace it, and which SQL of the gateway's runs around it.
type Planner struct {
	State
	// Features are the session's plug-ins, such as cluster-wide locking. The statements that they add run in the order of this slice.
	Features []Feature
}

// Observe notifies each of the session's plug-ins, such as cluster-wide locking, of an event such as a completed statement or the end of a
// transaction.
func (pl *Planner) Observe(e Event) {
	for _, f := range pl.Features {
		f.Observe(e)
	}
}
