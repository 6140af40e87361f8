package main

import (
	"context"

	"mtm/admin/overview"
	"mtm/internal/mtm"
	"mtm/sql/channel"
)

var kindJobEnded = overview.Declare(overview.Declaration{
	Section: overview.OfCommits, Code: "job_ended", Page: "troubleshooting.md#internal-errors",
	Meaning: "An internal error has ended the named background job. Commits go on.",
	Remedy:  "Report the stack in the node's log. Restart `mtmd` to run the job again.",
})

// endedJobs warns of each background job that a panic has ended.
func (d *daemon) endedJobs() (all []overview.Warning) {
	for _, name := range d.guard.Ended() {
		all = append(all, kindJobEnded.New("an internal error has ended "+name+"; commits go on",
			"Report the stack that this node's log has under \"a panic has ended a background job\". Restart mtmd to run the job again."))
	}
	return all
}

// guardAnswers makes an SQL function fail if the search for its answer panics.
func (d *daemon) guardAnswers(answer channel.AnswerFunc) channel.AnswerFunc {
	return func(ctx context.Context, r channel.Request) (value any, failure *mtm.Error) {
		if err := d.guard.Call("an SQL function's question", func() error { value, failure = answer(ctx, r); return nil }); err != nil {
			return nil, &mtm.Error{Code: "XX000", Msg: err.Error()}
		}
		return value, failure
	}
}
