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

// conclude reports the result of a job. The vote for DDL first waits for the transactions that it must not overtake, as if for a lock of theirs.
func (a *Applier) conclude(ctx context.Context, w *applyWorker, job *applyJob, err error) {
	if err == nil && job.Payload.Has(mtm.PayloadDDL) && !job.insists {
		err = a.cfg.Catalog.Naming.Await(job.GID, func(t catalog.Named) bool { return t.Outdated(ctx) }, func(writer mtm.GID) error {
			if job.IsCancelled() {
				return executor.ErrCancelled // the abort rolls it back
			}
			a.sink.Blocked(job.GID, writer)
			return await.Sleep(ctx, namingPoll)
		})
	}
	a.done(w, job, a.report(job, err))
}
