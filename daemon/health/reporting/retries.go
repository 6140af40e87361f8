package reporting

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/admin/overview"
	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/internal/pg/fulldisk"
	"mtm/internal/text/public"
)

// maxRetryError is how many bytes of a task's error are shown.
const maxRetryError = 600

// retryProblems are the tasks that keep failing. While PostgreSQL is unavailable all do, and that is reported instead.
func (rep *Reporter) retryProblems() (all []overview.Warning) {
	board := rep.cfg.Monitoring.Retries
	if board == nil {
		return nil
	}
	if rep.outage() != nil {
		board.Excuse()
	}
	for _, s := range board.Stuck() {
		message := fmt.Sprintf("%s%s%s: %s", s.Failure, failingFor, overview.Span(time.Since(s.Since)), shortText(s.Err))
		all = append(all, kindRetrying.New(message, withLogHint(cmp.Or(causeHint(s.Err), s.Hint), s.Err)))
	}
	return all
}

// causeHint is the remedy for a cause that can fail any work, and that the hint of the work would not guess. It is empty for other errors.
func causeHint(err error) string {
	if pg, is := errors.AsType[*pgconn.PgError](err); is && strings.HasPrefix(pg.Code, "28") {
		return localpg.LoginHint
	}
	if isFullDisk(err) {
		return "A disk of this node is full. Free some space on that disk. mtmd then goes on by itself."
	}
	return ""
}

// isFullDisk also knows mtm's own errors. That of a peer arrives as a conflict, and has its cause only in words.
func isFullDisk(err error) bool {
	own, is := errors.AsType[*mtm.Error](err)
	return is && (own.Code == fulldisk.Code || strings.Contains(own.Public, "(SQLSTATE "+fulldisk.Code+")")) || fulldisk.Is(err)
}

// withLogHint tells the operator where to find what a warning leaves out of err.
func withLogHint(hint string, err error) string {
	if !public.Hides(err) {
		return hint
	}
	return strings.TrimSpace(hint + " The log of this node's mtmd has the full error.")
}

// shortText is the public text of an error, with a bounded length.
func shortText(err error) string {
	text := public.Text(err)
	if len(text) > maxRetryError {
		text = text[:maxRetryError] + "..."
	}
	return strings.ToValidUTF8(text, "\uFFFD")
}

// failingFor ends the part of a message that names the task.
const failingFor = ", for "

// sameCause reports whether two warnings of a node are about the same thing.
func sameCause(a, b overview.Warning) bool {
	taskA, _, _ := strings.Cut(a.Message, failingFor)
	taskB, _, _ := strings.Cut(b.Message, failingFor)
	return a.Code == b.Code && (a.Code != overview.CodeRetrying && a.Code != overview.CodeRefused || taskA == taskB)
}

// eventText is how the beginning of a warning is recorded: with the way out.
func eventText(w overview.Warning) string {
	if w.Hint == "" {
		return w.Message
	}
	return strings.TrimSuffix(w.Message, ".") + ". " + w.Hint
}
