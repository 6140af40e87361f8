package rowlock

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pglogrepl"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/plan"
)

const (
	positionSQL = "pg_catalog.pg_current_wal_insert_lsn()"
	timeoutSQL  = "pg_catalog.current_setting('statement_timeout')::pg_catalog.interval"
	endSQL      = "SELECT pg_catalog.concat(" + positionSQL + ", ' ', pg_catalog.pg_current_xact_id_if_assigned())"
)

var (
	runBegins = plan.Declare("run_begins", "SELECT pg_catalog.concat("+positionSQL+", ' ', EXTRACT(epoch FROM "+timeoutSQL+"))")
	runEnds   = plan.Declare("run_ends", endSQL)

	// These two queries surround the rerun of a statement such as SELECT FOR UPDATE that hit another node's row lock. The first lowers
	// statement_timeout by the time already spent. The second restores the old value, unless the statement has set another.
	shortRunBegins = plan.Declare("short_run_begins", "SELECT "+positionSQL+", pg_catalog.set_config('statement_timeout', $1::pg_catalog.text, true)")
	shortRunEnds   = plan.Declare("short_run_ends", plan.Qualify(endSQL+", CASE WHEN "+timeoutSQL+" = $1::pg_catalog.interval "+
		"THEN pg_catalog.set_config('statement_timeout', $2::pg_catalog.text, true) END"))
)

// run holds what the gateway's queries before and after one execution of a locking statement have returned.
type run struct {
	first    time.Time     // when the statement's first execution began
	timeout  time.Duration // the session's statement_timeout; 0: none
	from, to mtm.LSN       // the WAL insert positions before and after the execution
	xid      uint64        // the transaction's ID; 0 if it has none
}

func (r *run) steps() (before, behind plan.Step) {
	if r.first.IsZero() {
		r.first = time.Now()
	}
	before, behind = runBegins, runEnds
	if r.timeout != 0 {
		left := milliseconds(max(r.timeout-r.passed(), time.Millisecond))
		before, behind = shortRunBegins.With(left), shortRunEnds.With(left, milliseconds(r.timeout))
	}
	return before.Noting(r.began), behind.Noting(r.ended)
}

func milliseconds(d time.Duration) string { return fmt.Sprintf("%dms", d.Milliseconds()) }

func (r *run) began(_ *plan.State, value string) {
	if r.from, value = position(value); value != "" {
		r.timeout, _ = time.ParseDuration(value + "s")
	}
}

func (r *run) ended(_ *plan.State, value string) {
	r.to, value = position(value)
	r.xid, _ = strconv.ParseUint(value, 10, 64)
}

// position parses the first word of answer as an LSN. If that fails, the LSN is 0, which stands for the start of the transaction.
func position(answer string) (at mtm.LSN, rest string) {
	word, rest, _ := strings.Cut(answer, " ")
	lsn, _ := pglogrepl.ParseLSN(word)
	return mtm.LSN(lsn), rest
}

func (r *run) passed() time.Duration { return time.Since(r.first) }

func (r *run) overdue() bool { return r.timeout != 0 && r.passed() >= r.timeout }
