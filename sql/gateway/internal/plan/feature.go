package plan

import "mtm/sql/statement"

// Feature adds steps to the plans of one session. Its methods must not block; what waits goes into a Job. Observe may be called while
// a Job of the feature runs.
type Feature interface {
	// Statement adds to the plan of a statement. It is called at least once before each run.
	Statement(p *Plan)
	// Closing adds to what a transaction runs last before it is prepared.
	Closing(c *Closing)
	// Observe learns what has happened.
	Observe(e Event)
	// Chore gives work that is due now, or nil. Its error is ignored.
	Chore(s *State, at Moment) Job
}

// Event is something that has happened in a session.
type Event struct {
	Kind  EventKind
	Text  string
	Stmts []*statement.Statement
}

// EventKind says what has happened.
type EventKind uint8

// The kinds of Event.
const (
	Parsed     EventKind = iota // the client has sent Text, which consists of Stmts
	Completed                   // a statement of the client has succeeded, with the tag Text
	Undone                      // the transaction or a subtransaction may have ended
	NoSnapshot                  // the session has no snapshot now
	Notified                    // a notification has come on the channel Text
)

// Moment says when a chore would run.
type Moment uint8

// The moments for chores.
const (
	// AfterTransaction: the gateway has committed or rolled back a transaction, and the client does not know yet. The chore must not use its Conn.
	AfterTransaction Moment = iota
	// BetweenRequests: the client has all its answers.
	BetweenRequests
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

// Planner makes the plans of one session.
type Planner struct {
	State
	Features []Feature // their steps run in this order
}

// Observe tells all features.
func (pl *Planner) Observe(e Event) {
	for _, f := range pl.Features {
		f.Observe(e)
	}
}
