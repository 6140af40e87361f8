package mtm

import "fmt"

// Winner is long work that a transaction lost against. To repeat the transaction before the winner has ended would only lose again.
// It is either a session's open transaction, or, if GID is set, a prepared one.
type Winner struct {
	LockOwner
	Began    int64 // of that transaction, in microseconds since 1970 by its PostgreSQL's clock; 0: whichever the session runs now
	Advisory bool  // the session won by an advisory lock, which may outlast its transactions
	GID      GID
}

// LostTo is the error of a transaction that node refuses for winner. why completes a sentence about the winner: "holds a table lock".
func LostTo(node NodeID, winner Winner, why string) *Error {
	e := Conflict(fmt.Sprintf("On node %d it is blocked by %v, which %s.", node, winner.LockOwner, why))
	e.Winner = &winner
	return e
}

// HeadStart is subtracted from the age of a transaction that holds a table lock, so that it wins against every one that does not, and
// the older wins among those that do. It is 20 years in microseconds: no real age is mistaken for such a one.
const HeadStart uint64 = 20 * 365 * 24 * 3600 * 1e6

// StartOf is age without its HeadStart, if it has one. Both arguments are in microseconds since 1970.
func StartOf(age, now uint64) uint64 {
	if age > HeadStart && age+HeadStart/2 < now {
		return age + HeadStart
	}
	return age
}
