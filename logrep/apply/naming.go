package apply

import (
	"context"
	"time"

	"mtm/internal/mtm"
	"mtm/logrep/internal/await"
	"mtm/logrep/internal/executor"
	"mtm/logrep/nodestate"
)

const namingPoll = 20 * time.Millisecond

// conclude tells the commit protocol whether a remote transaction (job) was prepared. If it has DDL, conclude first waits for local transactions
// whose regclass or enum values name an object that it renames or drops, since other nodes must apply those rows first (see nodestate.Naming). The
// protocol is told of that wait as of any lock conflict between two committing transactions.
func (a *Applier) conclude(ctx context.Context, w *applyWorker, s *executor.Session, job *applyJob, err error) {
	if err != nil && s != nil {
		err = s.Excuse(ctx, err)
	}
	if err == nil && job.Payload.Has(mtm.PayloadDDL) && !job.insists {
		err = a.cfg.Catalog.Naming.Await(job.GID, func(t nodestate.Named) bool { return t.Outdated(ctx) }, func(writer mtm.GID) error {
			if job.IsCancelled() {
				// The prepared DDL was aborted while it waited for local transactions whose rows name its objects. It needs no cleanup here, because
				// each abort is followed by a ROLLBACK PREPARED.
				return executor.ErrCancelled
			}
			a.sink.Blocked(job.GID, writer, "")
			return await.Sleep(ctx, namingPoll)
		})
	}
	a.done(w, job, a.report(ctx, job, err))
}
