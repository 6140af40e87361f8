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

// conclude reports the result of a job to the sink. For prepared DDL, it first waits for local transactions that have written an object name which
// the DDL removes (see catalog.Naming), and reports that wait like a lock wait.
func (a *Applier) conclude(ctx context.Context, w *applyWorker, job *applyJob, err error) {
	if err == nil && job.Payload.Has(mtm.PayloadDDL) && !job.insists {
		err = a.cfg.Catalog.Naming.Await(job.GID, func(t catalog.Named) bool { return t.Outdated(ctx) }, func(writer mtm.GID) error {
			if job.IsCancelled() {
				// The DDL is prepared already, but needs no cleanup here: the cancelled transaction's abort rolls it back.
				return executor.ErrCancelled
			}
			a.sink.Blocked(job.GID, writer)
			return await.Sleep(ctx, namingPoll)
		})
	}
	a.done(w, job, a.report(job, err))
}
