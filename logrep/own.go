package logrep

import "mtm/internal/base/pgpool"

// OwnProcesses lists the PostgreSQL processes of the sessions that this program has opened with Own, and of those that it has just
// closed. Unlike an application_name, a client cannot claim to be among them.
func OwnProcesses() []int32 { return pgpool.OwnProcesses() }
