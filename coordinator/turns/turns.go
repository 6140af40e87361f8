// Package turns decides when the writers of one database may run on this node, so that they wait for those of other nodes instead of conflicting
// with them. It does no I/O, and has no clock. docs/contributing/design-turns.md has the design, and the rules T1 to T6.
//
// The turn is a key of the lock manager, which a node claims for all its sessions. A transaction is admitted while it counts as using the turn,
// and lapses if it stays open: it then has keys for its rows, and marks on their tables, instead. The master recalls the turn when another node
// waits for it. Nodes that share the turn all write at once.
//
// Nothing here bears on safety: the commit protocol settles any conflict that a turn has not prevented.
package turns

import (
	"math"
	"strings"

	"mtm/internal/mtm"
)

// Owner is the process ID under which a node claims turns. No process has it.
const Owner uint32 = math.MaxInt32

// name has no schema, unlike that of any table.
var name = mtm.TableName{Name: "turn"}

// Key returns the lock manager's key for the turn of a database.
func Key(database mtm.DatabaseID) mtm.LockKey { return mtm.LockKey{Table: name, Database: database} }

// IsKey reports whether key is that of a turn.
func IsKey(key mtm.LockKey) bool { return key.Table == name && key.Row == 0 }

// Time is a duration, or a reading of a monotonic clock, in microseconds.
type Time int64

// Millisecond is a duration.
const Millisecond Time = 1000

// Setting is the name of the setting whose value is a Mode.
const Setting = "mtm.turns"

// Mode says whether a session takes turns.
type Mode uint8

// The modes.
const (
	On Mode = iota
	Off
	Strict // the turn is never shared, and the session waits StrictFactor times as long
)

// ParseMode reads a value of Setting. The empty one is that of a setting that was never set.
func ParseMode(value string) (Mode, *mtm.Error) {
	switch strings.ToLower(value) {
	case "", "on", "true", "yes", "1":
		return On, nil
	case "off", "false", "no", "0":
		return Off, nil
	case "strict":
		return Strict, nil
	}
	return On, &mtm.Error{
		Code: "22023", Msg: `invalid value for parameter "` + Setting + `"`,
		Hint: `The values are "on", "off" and "strict". Correct it with SET, ALTER ROLE or ALTER DATABASE.`,
	}
}

// Request asks for the turn for the transaction of the session whose PostgreSQL process is PID.
type Request struct {
	PID    uint32
	Strict bool
}

// Standing says what has become of a transaction's Request.
type Standing uint8

// The standings.
const (
	None        Standing = iota // the transaction has made no request
	Waiting                     // an Answer follows, unless the transaction leaves first
	Alone                       // admitted, and no other node has the turn
	Shared                      // admitted, and other nodes may have the turn too
	Lapsing                     // admitted until it has keys for its rows; it begins no statement that may collide
	Lapsed                      // it has given the turn up, and may ask again
	Overdue                     // it has waited in vain
	Unavailable                 // the lock manager gives this node no turn, or has taken it away
)

// Writes reports whether the transaction may begin a statement under the turn.
func (s Standing) Writes() bool { return s == Alone || s == Shared }

func (s Standing) admitted() bool { return s.Writes() || s == Lapsing }

var standingNames = [...]string{"none", "waiting", "alone", "shared", "lapsing", "lapsed", "overdue", "unavailable"}

// String is the standing as a metric's label.
func (s Standing) String() string { return standingNames[s] }

// Taker is a Machine with its driver, as the sessions of a database use it. It is safe for concurrent use, and no method blocks.
type Taker interface {
	// Enter is Machine.Enter. If the transaction is Waiting, answered is closed when it is to call Enter again.
	Enter(Request, Needer) (_ Verdict, answered <-chan struct{})
	Leave(pid uint32, last mtm.GID)
	Rests(pid uint32) Standing
	Commits(pid uint32)
	// Pauses is Machine.SetPaused, until the transaction's next Enter.
	Pauses(pid uint32)
	Keyed(pid uint32, _ Keys)
	Standing(pid uint32) Standing
	Queued() bool
	Met()
}
