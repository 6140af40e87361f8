package api

import "mtm/internal/mtm"

// Certifier checks SERIALIZABLE transactions against those of other nodes. No method blocks.
type Certifier interface {
	// Mark returns a logical time, which advances whenever a serializable transaction's commit becomes visible on this node. A session notes it
	// before it takes a snapshot, to bound which commits of other nodes the snapshot may lack.
	Mark() uint64
	// Certify aborts the serializable transaction gid if the tables that it read and wrote (access) conflict with a remote transaction, now or later.
	// since is a logical time (see Mark) from before gid took its snapshot. pending lists the transactions that clients have prepared themselves, and
	// that the snapshot shows as not yet ended. Certify is called between Commits.Permit and Commits.Prepared, and Commits.Wait reports the abort.
	Certify(gid mtm.GID, since uint64, access mtm.Access, pending []mtm.GID)
	// Abort aborts a serializable transaction that cannot be checked for conflicts, because its reads were not collected. It is called
	// instead of Certify.
	Abort(gid mtm.GID, cause *mtm.Error)

	Reports
}

// Reports checks serializable transactions that only read. Package coordinator/reports has the terms and the argument. No method blocks.
type Reports interface {
	// Claims returns what the writer gid claims if it is no pivot, and if it is one. pivot is empty if it cannot be one.
	Claims(gid mtm.GID, since uint64, pending []mtm.GID) (plain, pivot string)
	// CheckSnapshot checks a snapshot that was taken after since. Its parameters are as for Certifier.Certify.
	CheckSnapshot(since uint64, pending []mtm.GID) (at uint64, failure *mtm.Error)
	// CheckReport checks again a snapshot that has passed CheckSnapshot, for a transaction that writes nothing.
	CheckReport(at uint64) *mtm.Error
}
