package mtm

// Follower is told how the spill file of a transaction grows while the transaction still runs. The file is only appended to.
// One goroutine makes the calls, and none of them blocks.
type Follower interface {
	// Grew reports that the first size bytes of the file can be read.
	Grew(size int64)
	// RolledBack reports that the frames of a subtransaction do not count.
	RolledBack(subxid uint32)
	// Ended is the last call. If complete, the file is a whole payload and durable; otherwise it is removed.
	Ended(complete bool)
}
