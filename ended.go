package mtm

// Ended is a COMMIT PREPARED or ROLLBACK PREPARED of one of mtm's names in a node's PostgreSQL, whoever ran it.
type Ended struct {
	GID    GID
	User   bool // it is of the user's transaction that GID announces: see GID.UserName
	Commit bool
	LSN    LSN // where its record ends
}

// ParseEnded describes the end of the transaction that was prepared as name. false: that is not one of mtm's names.
func ParseEnded(name string, commit bool, lsn LSN) (Ended, bool) {
	gid, user := ParseUserName(name)
	ours := user
	if !user {
		gid, ours = ParseGID(name)
	}
	return Ended{GID: gid, User: user, Commit: commit, LSN: lsn}, ours
}

// Name is what the transaction was prepared as.
func (e Ended) Name() string {
	if e.User {
		return e.GID.UserName()
	}
	return e.GID.String()
}
