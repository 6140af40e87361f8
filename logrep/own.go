package logrep

import "mtm/internal/base/pgpool"

// OwnProcesses lists the PostgreSQL processes of the sessions that this program has opened with Own, including those that it has just
// closed. A client can imitate mtm's application_name, but cannot get into this list.
func OwnProcesses() []int32 { return pgpool.OwnProcesses() }
