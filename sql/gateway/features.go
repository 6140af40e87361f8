package gateway

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/sql/channel"
	"mtm/sql/gateway/internal/feature"
	"mtm/sql/gateway/internal/feature/advisory"
	"mtm/sql/gateway/internal/feature/ddl"
	"mtm/sql/gateway/internal/feature/drawn"
	"mtm/sql/gateway/internal/feature/index"
	"mtm/sql/gateway/internal/feature/rowlock"
	"mtm/sql/gateway/internal/feature/serial"
	"mtm/sql/gateway/internal/feature/tablelock"
	"mtm/sql/gateway/internal/login"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/procedure"
	"mtm/sql/gateway/internal/relay"
	"mtm/sql/gateway/internal/session"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// features holds a session's plug-ins, which add the gateway's own SQL around the client's statements, for example for cluster-wide locks and LISTEN.
// It gives the session's state machine the clock and the node's state (session.Env). It is also the last plug-in itself, which checks that a client
// who asks for operator access is a member of mtm_admin.
type features struct {
	plan.Passive
	d *driver

	advisory advisory.Feature
	serial   serial.Feature
	tables   tablelock.Feature
	rows     rowlock.Feature
	drawn    drawn.Feature
	listen   feature.Listen
	virtual  feature.Virtual
	call     *procedure.Call // the session's last one, or nil

	// clusterLocks caches whether advisory locks, row locks and SERIALIZABLE hold across nodes. Finding that out (Config.ClusterLocks) may wait for
	// PostgreSQL, and therefore must not happen under the session's mutex.
	clusterLocks atomic.Bool
	admin        atomic.Bool // the client is an operator, and is served even while the node is not online
	// stopped is set if the session is restoring a dump and has failed to empty the main database. The session must then end, because the restore
	// would add its rows to the old ones.
	stopped    atomic.Bool
	reindexing atomic.Bool // the session runs REINDEX CONCURRENTLY, which its end may interrupt
	// verified is false only while a client that claims to be an operator has not yet been checked for membership in the role mtm_admin.
	verified bool
	// ending makes the session pause at most once (in Config.Ending) before its PostgreSQL process is ended in a shutdown or a drain. The pause keeps
	// all processes from exiting at the same time.
	ending sync.Once
	// hangUp starts, at most once, the periodic check whether the client has disconnected during a statement. Only sessions that may have
	// client_connection_check_interval set need the check.
	hangUp sync.Once
	grace  sessionGrace
}

// newDriver assembles a client's session: its state machine, its timer, and its features, which are the modules for cluster-wide locks, DDL, LISTEN
// and so on.
func newDriver(ctx context.Context, srv *Server, db *served, l *login.Login) *driver {
	d := &driver{srv: srv, db: db, login: l, ctx: ctx}
	conf, f, pid := &db.conf, &d.features, l.Key.PID
	d.changed.L, f.d, f.verified = &d.mu, d, !l.ClaimsAdmin
	f.grace.renewed = time.Now()
	f.advisory = advisory.Feature{
		PID: pid, Owner: lockOwner{d}, Locks: conf.Locks, Others: conf.OtherLocks, Enabled: srv.conf.ClusterLocks, Redirects: f.clusterLocks.Load,
		Signals: advisory.Signals{Conn: db.signals, Log: conf.Log}, Occupier: db.occupier,
	}
	f.tables = tablelock.Feature{
		PID: pid, Locks: conf.Locks, Others: conf.OtherLocks, Owner: lockOwner{d}, Winners: &srv.winners, Own: db.lookups, Signals: db.signals, Log: conf.Log,
		Reserve: conf.Reserve, OldestUser: conf.OldestUser,
	}
	f.rows = rowlock.Feature{
		PID: pid, Rows: conf.Rows, Peers: conf.RowPeers, Busy: db.busy, Own: db.lookups, Log: conf.Log, Committing: lockOwner{d}.Committing,
		Turn: sync.OnceValue(conf.Commits.Turns), Exposure: d.exposure,
		Parsed: func(name string) *statement.Query { return d.session.Parsed(name) },
	}
	wantsLeader, _ := l.WantsLeader() // only an invalid mtm.route fails, which was refused during the login
	f.drawn.Routed = wantsLeader && !l.ClaimsAdmin
	f.drawn.Heads, f.drawn.Catalog = conf.Heads, db.catalog.Current
	f.drawn.Previous = drawn.Previous{DealsAtLogin: l.Defaults.Deals, Deals: srv.conf.Deals}
	f.serial = serial.Feature{Certifier: conf.Certifier, Oldest: srv.oldestMark, Elsewhere: srv.serializableElsewhere, Likely: l.Defaults.Serializable}
	f.serial.Own = db.signals
	f.listen = feature.Listen{Channels: conf.Channels, Evict: d.evict}

	d.session = session.New(session.Config{
		Env: f, Features: f.list(), Settings: l.Settings, ReadOnly: l.Defaults.ReadOnly, Retries: srv.conf.RetryAutocommit,
		Turns: session.Turns{PID: uint32(pid), Mode: l.Defaults.Turns, Taker: f.rows.Turn},
	})
	d.timer = time.AfterFunc(time.Hour, d.tick)
	if d.timer.Stop(); l.Defaults.ChecksClient {
		f.hangUp.Do(d.watchHangUp)
	}
	return d
}

// list returns the session's features, in the order in which they add their internal SQL around a client's statement.
func (f *features) list() []plan.Feature {
	srv, conf, l := &f.d.srv.conf, &f.d.db.conf, f.d.login
	list := []plan.Feature{
		&f.advisory, &f.tables, &f.rows, &f.drawn, &f.serial, ddl.Feature{}, feature.Hide{},
		feature.TwoPhase{Announce: conf.Commits.Announce, Retries: srv.RetryAutocommit, Retried: func() { f.Count(session.Retried) }},
		index.Feature{PID: l.Key.PID, Build: conf.Indexes.Build, Drop: conf.Indexes.Drop},
		index.Reindexing{Everywhere: conf.Reindex, Failed: conf.ReindexFailed, Running: f.reindexing.Store},
		&feature.Statistics{Elsewhere: conf.Analyze},
	}
	if l.Forwarded {
		list = append(list, feature.OneNode{Node: srv.Node})
	}
	list = append(list, feature.System{Node: srv.Node, Watch: srv.WatchSettings})
	if l.Defaults.TracksGIDs {
		list = append(list, feature.Untrack{})
	}
	if l.Defaults.Virtual {
		list = append(list, &f.virtual)
	}
	list = append(list, &f.listen)
	if f.d.inMain() {
		list = append(list, feature.Bootstrap{Founder: srv.Founder})
	}
	return append(list, f.databaseFeature(), f)
}

// inMain reports whether the session is in Config.Database.
func (d *driver) inMain() bool { return d.db == &d.srv.main }

// refresh updates the session's cached flag that says whether advisory locks, row locks and SERIALIZABLE hold across nodes. It is called before each
// input of the client, each statement and each commit.
func (f *features) refresh() { f.clusterLocks.Store(f.d.srv.conf.ClusterLocks()) }

// close releases the session's cluster-wide locks and its LISTEN subscriptions.
func (f *features) close() {
	f.tables.Close()
	f.rows.Close()
	f.advisory.Close()
	f.listen.Close()
	f.drawn.ReleaseHeads()
	if f.call != nil {
		_ = f.call.Close() // a hook that is left waiting gets no order
	}
	if f.reindexing.Load() {
		f.d.db.conf.ReindexFailed()
	}
}

// inspectMessage lets the session's plug-ins, such as those for cluster-wide locks, see a message of PostgreSQL first, and may block. If the message
// is an error, a non-nil instead replaces it. taken means that one of mtm's SQL functions raised it as a notice for the gateway, and the session must
// not see it. more means that further messages are already buffered.
func (f *features) inspectMessage(msg []byte, more bool) (instead *mtm.Error, taken bool) {
	conf, body := &f.d.db.conf, msg[5:]
	f.rows.Answer(msg, more)
	switch f.advisory.Answer(msg, more); {
	case f.tables.Answer(msg):
		return nil, true
	case msg[0] == 'N' && len(body) <= 4096 && wire.Field(body, 'C') == channel.BellCode && wire.Field(body, 'M') == channel.BellMessage:
		// Asked makes mtmd's desk look for requests at once. A forged notice only makes it look in vain.
		conf.Asked()
		return nil, true
	case msg[0] == 'N':
		return nil, f.advisory.Notice(body)
	case msg[0] == 'E' && wire.Field(body, 'C') == "2200H":
		// nextval() has hit the sequence's limit. If that is only the end of the range allocated to this node, Short has more values allocated.
		if conf.Numbers.Short(context.Background(), wire.Field(body, 'M'), jobConn{f.d}.State().Settings.Encoding) {
			return session.ErrShort, false
		}
	case msg[0] == 'E' && wire.Field(body, 'C') == "22003" && wire.Field(body, 'F') == "sequence.c": // only setval() raises it there
		return f.drawn.OutOfBounds(conf.Numbers.Short(context.Background(), wire.Field(body, 'M'), jobConn{f.d}.State().Settings.Encoding)), false
	case msg[0] == 'E':
		return f.virtual.Replace(body), false
	}
	return nil, false
}

// Statement implements plan.Feature.
func (f *features) Statement(p *plan.Plan) { f.grace.observe(p.Statement) }

// Observe implements plan.Feature.
func (f *features) Observe(e plan.Event) {
	for _, st := range e.Stmts {
		if st.Has(statement.ChecksClient) {
			f.hangUp.Do(f.d.watchHangUp)
		}
	}
}

var isAdmin = plan.Once("SELECT pg_catalog.pg_has_role(session_user, oid, 'MEMBER') FROM pg_catalog.pg_roles " +
	"WHERE rolname OPERATOR(pg_catalog.=) '" + login.AdminName + "'")

// Chore implements plan.Feature. A client asks for operator access, which works even while the node is not online, by its application_name. Before
// the first statement, Chore grants that access if the client's role is a member of mtm_admin.
func (f *features) Chore(*plan.State, plan.Moment) plan.Job {
	if f.verified {
		return nil
	}
	f.verified = true
	return func(_ context.Context, c plan.Conn) *mtm.Error {
		member, e := c.Ask(isAdmin)
		if e == nil && member == "t" {
			f.admin.Store(true)
			f.d.srv.drain.forget(f.d.login)
		}
		return e
	}
}

func (f *features) Now() time.Time          { return time.Now() }
func (f *features) Token() string           { return f.d.srv.conf.Token() }
func (f *features) Pace() session.Pace      { return f.d.srv.pace() }
func (f *features) MayCancelSlow() bool     { return f.d.srv.slowCancels.TryAcquire(1) }
func (f *features) Count(c session.Counter) { f.d.srv.count.of[c].Add(1) }

func (f *features) StorageError(fields []byte) {
	f.d.db.conf.StorageError(&pgconn.PgError{Code: wire.Field(fields, 'C'), Message: wire.Field(fields, 'M'), File: wire.Field(fields, 'F')})
}

func (f *features) Node() plan.Node {
	srv := f.d.srv
	_, lasting := f.advisory.Holds()
	return plan.Node{
		Catalog: f.d.db.catalog.Known(), ClusterLocks: f.clusterLocks.Load(), LastingLocks: lasting, Refuses: !f.d.login.ClaimsAdmin && srv.refuses(),
		LargeObjects: f.largeObjects(), Lags: f.d.reading.lags, DiskFull: f.d.diskFull() != nil,
	}
}

func (f *features) largeObjects() plan.Sending {
	if f.d.db.conf.LargeObjects.MissedLargeObjects() {
		return plan.ChecksAll
	}
	return plan.ChecksLikely
}

func (f *features) Split(text string) ([]*statement.Statement, bool) {
	if f.d.inMain() {
		if standIn := (feature.Bootstrap{Founder: f.d.srv.conf.Founder}).Split(text); standIn != nil {
			return standIn, true
		}
	}
	return f.d.srv.cache.Split(text)
}

func (f *features) Dismissal(idle bool) *mtm.Error {
	if e := f.d.srv.stops(); e != nil {
		return e
	}
	if e := f.stoppedRestore(); e != nil {
		return e
	}
	if e := f.d.quarantines(); e != nil {
		return e
	}
	if idle && f.d.srv.drain.on.Load() && !f.admin.Load() {
		return relay.ErrDrained
	}
	return f.overdue()
}

// lockOwner implements advisory.Owner.
type lockOwner struct{ d *driver }

func (o lockOwner) Committing() (bool, mtm.GID) {
	st := o.d.standing()
	if st.Commit.IsZero() {
		return false, st.LastLive
	}
	return true, st.Commit
}

func (o lockOwner) AnswersLast() bool  { return o.d.view().LastAnswer }
func (o lockOwner) SessionLocks() bool { return o.d.view().SessionLocks }
func (o lockOwner) NoSessionLocks()    { o.d.input(bystander, (*session.Session).NoSessionLocks) }
func (o lockOwner) Fail(e *mtm.Error)  { o.d.input(bystander, func(s *session.Session) { s.Fail(e) }) }

func (o lockOwner) Preempt(e *mtm.Error) {
	o.d.input(bystander, func(s *session.Session) { s.Preempt(e) })
}
