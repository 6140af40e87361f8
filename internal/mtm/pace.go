package mtm

import "fmt"

// Symptom is what a slow node is slow at.
type Symptom uint8

// The symptoms. A node measures all of them itself, except SlowAnswers, SlowLinks, SlowOutvoted and SlowOverdue.
const (
	SlowPostgres Symptom = iota // the probe's write in PostgreSQL
	SlowJournal                 // the probe's sync of the journal
	SlowProcess                 // mtmd does not run
	SlowCommit                  // COMMIT PREPARED or ROLLBACK PREPARED of a small transaction
	SlowRefusing                // it refuses transactions for faults of its own
	SlowElected                 // it is elected, and not online
	SlowAnswers                 // an origin's small commits wait for it
	SlowLinks                   // its answers to the heartbeats of several members are late
	SlowFrozen                  // a process that applied a transaction does not run, and keeps its locks
	SlowFailing                 // the probe's writes in PostgreSQL fail
	SlowOutvoted                // it cannot apply rows that a majority has prepared
	SlowOverdue                 // it has returned, and commits wait for its backlog
	SlowLogins                  // its PostgreSQL takes no login
)

var symptoms = [...]struct{ name, phrase string }{
	SlowPostgres: {"postgres", "a write in its PostgreSQL takes"},
	SlowJournal:  {"journal", "a sync of its journal takes"},
	SlowProcess:  {"process", "its mtmd pauses for"},
	SlowCommit:   {"commit", "a commit in its PostgreSQL takes"},
	SlowRefusing: {"refusing", "it has been unable to apply transactions for"},
	SlowElected:  {"elected", "it has been elected without coming online for"},
	SlowAnswers:  {"answers", "its answers delay commits by"},
	SlowLinks:    {"links", "its links stall for"},
	SlowFrozen:   {"frozen", "a frozen process of its PostgreSQL has kept its locks for"},
	SlowFailing:  {"failing", "writes in its PostgreSQL have failed for"},
	SlowOutvoted: {"outvoted", "it cannot apply a transaction that a majority has prepared"},
	SlowOverdue:  {"overdue", "it returned, and did not apply its backlog in time"},
	SlowLogins:   {"logins", "its PostgreSQL takes no login"},
}

// String is one word, for labels and JSON.
func (s Symptom) String() string {
	if int(s) >= len(symptoms) {
		return "other"
	}
	return symptoms[s].name
}

// Pace is what a heartbeat says of its sender's last seconds. Times are in milliseconds.
type Pace struct {
	Measured bool    // false: the sender has just become a member
	Usual    uint64  // its own delay was at least this for 40 % of the time
	Peak     uint64  // … and this for 15 %
	Symptom  Symptom // of Usual
	Loaded   bool    // DDL, a large transaction or much WAL may explain its delays
	Blocked  bool    // other nodes' transactions have waited for locks there
	UserCode bool    // they have spent time in users' code there; Blocked is set too
	Busy     bool    // its clients keep it working, while no other node commits
	NoSlot   bool    // it has no replication slot, so it should not lead
	NoLogin  bool    // its PostgreSQL takes no login

	Late     NodeID  // the member that delays its small commits far more than the others do; 0: none
	LateBy   uint64  // at least, for 25 % of the time
	InTime   uint64  // the Peak of the others
	Suspects NodeSet // the members that it would vote out for being slow

	Lagging NodeID // the member whose link to it stalls, while its links to a majority do not; 0: none
	LagBy   uint64 // at least, for 25 % of the time

	Outvoted NodeSet // the members that keep refusing rows of the sender which a majority has prepared
	Overdue  NodeSet // the members that have returned, and for whose backlog its commits have waited too long
}

// Slowness is the measurement by which a node counts as slow.
type Slowness struct {
	Node    NodeID // 0: none does
	Symptom Symptom
	Millis  uint64
	Others  uint64 // what it was compared with
}

// String is "a sync of its journal takes 420 ms, against 3 ms on the others".
func (s Slowness) String() string {
	phrase := "it is late by"
	if int(s.Symptom) < len(symptoms) {
		phrase = symptoms[s.Symptom].phrase
	}
	if s.Symptom == SlowOutvoted || s.Symptom == SlowOverdue || s.Symptom == SlowLogins {
		return phrase
	}
	if s.Symptom == SlowLinks { // the others are only known to be below the threshold
		return fmt.Sprintf("%s %d ms", phrase, s.Millis)
	}
	return fmt.Sprintf("%s %d ms, against %d ms on the others", phrase, s.Millis, s.Others)
}

// Absence is a node that may not become a member again yet.
type Absence struct {
	Node   NodeID
	Millis uint64   // until it may, if it is stable from now on
	Slow   Slowness // for which it was excluded; zero: it was lost repeatedly, or it is the node that tells this
}
