package mtm

import (
	"fmt"
	"strconv"
	"strings"
)

// Loss is what the log says of a conflict that a transaction has lost against another. It has names only, whereas an error's Detail may quote a
// user's values. It travels as the text of Error.Public, which nodes of every release pass on.
type Loss struct {
	Reason LossReason
	Winner NodeID // where the winning transaction runs
	Table  string // schema.name; several if it is not known which of them; empty: unknown, or the conflict is not about a table
}

// LossReason is the rule by which a transaction has lost. Operators filter the log by these words, so they never change.
type LossReason string

// The reasons for a Loss.
const (
	LostWhileOpen      LossReason = "still_open"           // it was open, and a committing transaction needed its lock
	LostToLongWork     LossReason = "long_work"            // it was committing, and needed a lock of long work
	LostToAdvisoryLock LossReason = "advisory_lock"        // it was committing, and needed an advisory lock that no abort would release
	LostToPrepared     LossReason = "prepared_transaction" // it was committing, and needed a lock that a client's PREPARE TRANSACTION has left
	LostAsYounger      LossReason = "younger"              // both were committing
	LostAsSerializable LossReason = "serializable"         // one of two SERIALIZABLE transactions has read what the other wrote
)

const lossPrefix, lossTable = "lost a conflict with node ", ", table "

// Conflict returns the loser's error.
func (l Loss) Conflict(detail string) *Error {
	e := Conflict(detail)
	e.Public = l.String()
	return e
}

// String returns the text that Error.Loss reads.
func (l Loss) String() string {
	text := fmt.Sprintf("%s%d: %s", lossPrefix, l.Winner, l.Reason)
	if l.Table != "" {
		text += lossTable + l.Table
	}
	return text
}

// Loss reports whether e is a lost conflict with another transaction. Other errors have SQLSTATE 40001 too, such as those for a node's failure.
func (e *Error) Loss() (l Loss, lost bool) {
	if e == nil || e.Code != CodeSerialization {
		return Loss{}, false
	}
	text, marked := strings.CutPrefix(e.Public, lossPrefix)
	if !marked {
		return e.lossToWinner()
	}
	text, l.Table, _ = strings.Cut(text, lossTable)
	node, reason, _ := strings.Cut(text, ": ")
	id, err := strconv.ParseUint(node, 10, 8)
	if err != nil {
		return Loss{}, false
	}
	l.Winner, l.Reason = NodeID(id), LossReason(reason)
	return l, true
}

// lossToWinner is the Loss that e's Winner implies. An error of LostTo has nothing more until it gets a table, and one of release 0.7.0 never has.
func (e *Error) lossToWinner() (Loss, bool) {
	switch w := e.Winner; {
	case w == nil || !w.GID.IsZero():
		return Loss{}, false
	case w.Advisory:
		return Loss{Reason: LostToAdvisoryLock, Winner: w.Node}, true
	default:
		return Loss{Reason: LostToLongWork, Winner: w.Node}, true
	}
}

// LacksTable reports whether e is a lost conflict that may be about a table, and names none.
func (e *Error) LacksTable() bool {
	l, lost := e.Loss()
	return lost && l.Table == "" && l.Reason != LostToAdvisoryLock
}

// InTable returns e with the table in which the two transactions have met. It returns e itself if table is empty, or unless e.LacksTable.
func (e *Error) InTable(table string) *Error {
	return e.naming(table, "The conflict is in table "+table+".")
}

// maxLossTables is how many tables AmongTables names.
const maxLossTables = 8

// AmongTables is InTable for a conflict whose table is unknown. It names the tables that the loser has written, and never those of the winner.
func (e *Error) AmongTables(written []string) *Error {
	list, noun := strings.Join(written[:min(len(written), maxLossTables)], ", "), "table"
	if len(written) > 1 {
		noun = "tables"
	}
	if more := len(written) - maxLossTables; more > 0 {
		list += fmt.Sprintf(" and %d more", more)
	}
	return e.naming(list, fmt.Sprintf("This transaction has written the %s %s.", noun, list))
}

func (e *Error) naming(table, sentence string) *Error {
	if table == "" || !e.LacksTable() {
		return e
	}
	l, _ := e.Loss()
	l.Table = table
	named := *e
	named.Detail, named.Public = strings.TrimSuffix(e.Detail, ".")+". "+sentence, l.String()
	return &named
}
