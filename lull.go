package mtm

// Lull is what a heartbeat says about a pause in commits. A switch of generations aborts what is not precommitted, so a node that
// plans one first asks the members to begin no commit, and waits until they have none that could be aborted.
type Lull struct {
	Offered bool   // the sender takes part: it is not of an older release, and its elections are not paused
	Ask     uint64 // names the lull that the sender asks for in its generation; 0: none
	Quiet   uint64 // the receiver's Ask, once the sender has no commit that a switch would abort; else 0
}
