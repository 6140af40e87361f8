package gateway

import (
	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/session"
)

// A listener gets each committed notification, or its session ends, as on one server. This file ends it, and tells Config.Channels of the sessions
// that can notify.

var errMissed = &mtm.Error{
	Code: mtm.CodeAdminShutdown, Msg: "terminating connection because it may have missed a notification",
	Detail: "A node has failed, or could not pass its notifications on.", Hint: "Connect again, run LISTEN, and then read the tables.",
}

// EndListeners ends the sessions of db that listen to one of channels, and returns their number. db is nil for Config.Database. A commit that is
// under way gets its answer first. EndListeners does not block.
func (s *Server) EndListeners(db *Database, channels []string) (ended int) {
	in := &s.main
	if db != nil {
		in = &db.served
	}
	missed := make(map[string]bool, len(channels))
	for _, channel := range channels {
		missed[channel] = true
	}
	for _, o := range s.all() {
		if d := o.driver; d != nil && d.db == in && d.features.listen.HoldsAny(missed) {
			d.evict(errMissed)
			ended++
		}
	}
	return ended
}

// evict ends the session with e. The caller does not hold mu.
func (d *driver) evict(e *mtm.Error) {
	d.input(bystander, func(s *session.Session) { s.Evict(e, false) })
}

// notifier is what a session has told Config.Channels. Only the session's calls use it, of which one runs at a time.
type notifier struct {
	leave func()  // nil before its first statement that could notify
	gone  mtm.GID // its last held-open transaction that PostgreSQL did not report as committed
}

// mayNotify precedes each statement that the node has admitted.
func (d *driver) mayNotify() {
	if d.notifier.leave == nil {
		d.notifier.leave = d.db.conf.Channels.Enter()
	}
}

// decided takes the outcome e of a transaction. The rows of one that is gone from its session are applied again, but not its notifications.
func (d *driver) decided(gid mtm.GID, e *mtm.Error) {
	if gid == d.notifier.gone && (e == nil || !mtm.SafeToRetry(e)) {
		d.db.conf.Channels.Lose()
	}
}

// close follows the end of the session's PostgreSQL process.
func (n *notifier) close() {
	if n.leave != nil {
		n.leave()
	}
}
