// Package pgpool opens every session that mtmd has in its PostgreSQL for itself, and keeps their number within Size.
//
// It is a pool of places, not of connections. Each use has settings of its own, and many must see a new process: to learn that logins
// work, or after a role's code has run.
package pgpool

// Size is how many places there are. Uses that must not wait have theirs reserved, and the rest are shared.
const Size = 30

// KeptFree is how many of PostgreSQL's max_connections the gateway withholds from clients, so that mtmd can open its own sessions. Forty are enough
// to apply and finish other nodes' commits in two busy databases at once.
func KeptFree(maxConnections int) int { return min(40, maxConnections/6) }

// Use is a purpose for which a session is opened. All are declared here.
type Use struct {
	App string // the application_name

	id       int
	reserved int  // places of its own
	outside  bool // when those are taken, it needs none: something else bounds its number
}

// Named is u with another application_name.
func (u Use) Named(app string) Use {
	u.App = app
	return u
}

// declared is the uses, by id.
var declared []Use

func declare(u Use) Use {
	u.id = len(declared)
	declared = append(declared, u)
	return u
}

func reserved(app string, places int) Use { return declare(Use{App: app, reserved: places}) }
func shared(app string) Use               { return declare(Use{App: app}) }
func outside(app string) Use              { return declare(Use{App: app, outside: true}) }

// Sessions that stay open, or on which commits depend. One more than is reserved takes a shared place.
var (
	CaptureLists = reserved("mtm_capture_aux", 1)
	CaptureFlush = reserved("mtm_capture_flush", 1)
	CaptureKeys  = reserved("mtm_capture_keys", 1)
	Finish       = declare(Use{App: "mtm_finish", reserved: 4, outside: true}) // logrep.Config.FinishConns may be more
	Recover      = reserved("mtm_recover", 2)
	LockWaits    = reserved("mtm_monitor", 3) // of apply, of early starts, and of recovery or a watchdog
	Cancel       = reserved("mtm_cancel", 1)
	Watch        = reserved("mtm_watch", 1)
	Lookout      = reserved("mtm_lookout", 1)
	Advisor      = reserved("mtm_advisor", 1)
	Gateway      = reserved("mtm_gateway", 2) // lookups, signals
	Status       = reserved("mtm_status", 1)
	Locks        = reserved("mtm_locks", 1)
	Settings     = reserved("mtm_settings", 1)
	Winners      = reserved("mtm_winners", 1)
	Numbers      = reserved("mtm_numbers", 1)
	Notify       = reserved("mtm_notify", 1)
)

// Sessions for one question or task. They wait for a shared place, and must not wait for another while they have one.
var (
	Question       = shared("mtm_monitor")
	CaptureMonitor = shared("mtm_capture_monitor")
	Slot           = shared("mtm_slot")
	Start          = shared("mtm_start")
	Stop           = shared("mtm_stop")
	IndexSweep     = shared("mtm_index")
)

// Sessions that other limits bound.
var (
	Stream     = outside("mtm_capture")   // max_wal_senders
	Apply      = outside("mtm_apply")     // max_workers
	Probe      = outside("mtm_probe")     // one
	Login      = outside("mtm_login")     // one, for a moment every few seconds
	Disks      = outside("mtm_disks")     // one, and another for a checkpoint on a full disk
	XIDs       = outside("mtm_xids")      // one, and only while the cluster's route is leader
	Unlogged   = outside("mtm_unlogged")  // one, for a moment after a change of the leader
	Registry   = outside("mtm_databases") // one, and only on a node with several databases
	Scrub      = outside("mtm_scrub")     // two, during a turn of the scrub
	Collations = outside("mtm_advisor")   // two, for a moment after a start
	SelfCheck  = outside("mtm_selfcheck") // two, for a moment after an error
	Admit      = outside("mtm_start")     // one, for a moment after a restart of PostgreSQL
	Settle     = outside("mtm_monitor")   // takes the place of a worker's or a client's session that is lost or frozen

	// These work for the command of a client or an operator, on any node, and count as its session does. If they waited for places,
	// two commands could wait for each other across nodes.
	Index     = outside("mtm_index")
	Reindex   = outside("mtm_reindex")
	Analyze   = outside("mtm_analyze")
	Backends  = outside("mtm_backends")
	Rows      = outside("mtm_rows") // up to three for a database, while statements with a locking clause run in it
	Change    = outside("mtm_settings")
	Order     = outside("mtm_databases")
	Check     = outside("mtm_check")
	Compare   = outside("mtm_compare")
	Repair    = outside("mtm_repair")
	Copy      = outside("mtm_copy")
	Join      = outside("mtm_join")
	Leave     = outside("mtm_leave")
	Upgrade   = outside("mtm_upgrade")
	Uninstall = outside("mtm_uninstall")
)

// sharedPlaces is what the reservations leave of Size.
func sharedPlaces() int {
	n := Size
	for _, u := range declared {
		n -= u.reserved
	}
	return n
}
