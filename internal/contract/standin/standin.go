// Package standin names the advisory locks by which the gateway and the apply workers of one node agree that the gateway stands in for a
// remote holder of an advisory lock.
//
// An apply worker takes the advisory locks of its transaction, to keep local sessions out. It cannot pass a session that waits for such a
// lock in PostgreSQL's queue. It need not: while the gateway occupies the lock, no local session has it either. Two further locks make
// that safe:
//
//   - The gateway has the sign only while it occupies the lock.
//   - The gateway takes or releases the lock and the sign only while it has the gate exclusively.
//
// A worker that does not get the lock at once takes the gate in share mode, until its transaction ends. If it then finds the sign taken, it
// goes on without the lock.
package standin

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"

	"mtm/internal/mtm"
)

// Keys returns the keys of the gate and the sign for a lock in its mode.
func Keys(lock mtm.AdvisoryLock) (gate, sign int64) {
	sum := sha256.Sum256(fmt.Appendf(nil, "mtm %d %d %d %d", lock.ClassID, lock.ObjID, lock.ObjSubID, lock.Mode))
	return int64(binary.BigEndian.Uint64(sum[:])), int64(binary.BigEndian.Uint64(sum[8:]))
}
