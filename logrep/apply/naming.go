package apply

import (
	"context"
	"time"

	"mtm"
	"mtm/logrep/internal/await"
	"mtm/logrep/internal/catalog"
	"mtm/logrep/internal/executor"
)

const namingPoll = 20 * time.Millisecond

// conclude reports whether a remote transaction (job) was prepared. If it has DDL, conclude first waits for local transactions whose rows refer by
// name, as regclass or enum values do, to an object that the DDL renames or drops, since other nodes must apply those rows first (see
// catalog.Naming). It reports that wait like a lock wait.
func (a *Applier) conclude(ctx context.Context, w *applyWorker, job *applyJob, err error) {
	if err == nil && job.Payload.Has(mtm.PayloadDDL) && !job.insists {
		err = a.cfg.Catalog.Naming.Await(job.GID, func(t catalog.Named) bool { return t.Outdated(ctx) }, func(writer mtm.GID) error {
			if job.IsCancelled() {
				// The remote DDL transaction was aborted while it waited. It is prepared here already, but needs no cleanup: each abort is
				// followed by a ROLLBACK PREPARED.
				return executor.ErrCancelled
			}
			a.sink.Blocked(job.GID, writer)
			return await.Sleep(ctx, namingPoll)
		})
	}
	a.done(w, job, a.report(job, err))
}
