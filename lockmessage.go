package mtm

// LockTicket names one request for a lock. An incarnation of a node never uses a ticket twice.
type LockTicket uint64

// LockClaim is a lock that a session of the sender holds or waits for.
type LockClaim struct {
	Ticket LockTicket
	PID    uint32
	Key    LockKey
	Mode   LockMode
	Try    bool // it is denied instead of waiting for another owner
	Held   bool // a master has granted it
}

// LockEpoch says between whom a lock message is valid.
type LockEpoch struct {
	Gen    uint64
	Master uint64 // the master's incarnation; 0: the sender does not know it
	Member uint64 // the member's, likewise
}

// LockReport tells the lock master what a member's sessions hold and want: all of it, or what changed since report Seq-1.
type LockReport struct {
	Epoch   LockEpoch
	Seq     uint64
	Full    bool
	Dropped []LockTicket // released or withdrawn; they take effect before Claims
	Claims  []LockClaim
	Probe   uint64 // the highest LockReply.Probe that the member has seen
}

// LockReply is what the lock master tells a member.
type LockReply struct {
	Epoch   LockEpoch
	Seq     uint64 // the last report that the master has taken in
	Poll    bool   // asks for a full report
	Probe   uint64 // asks for a report that repeats this number; 0: does not
	Granted []LockTicket
	Denied  []LockTicket
}

func (LockReport) body() {}
func (LockReply) body()  {}
