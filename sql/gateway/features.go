package gateway

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm"
	"mtm/internal/base/channel"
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
// and so on. The features add their internal SQL around a client's statement in the order in which they are added here.
func newDriver(ctx context.Context, srv *Server, db *served, l *login.Login) *driver {
	d := &driver{srv: srv, db: db, login: l, ctx: ctx}
	conf, f, pid := &db.conf, &d.features, l.Key.PID
	d.changed.L, f.d, f.verified = &d.mu, d, !l.ClaimsAdmin
	f.grace.renewed = time.Now()
	f.advisory = advisory.Feature{
		PID: pid, Owner: lockOwner{d}, Locks: conf.Locks, Enabled: srv.clusterLocks, Redirects: f.clusterLocks.Load,
		Signals: advisory.Signals{Conn: db.signals, Log: conf.Log}, Occupier: db.occupier,
	}
	f.tables = tablelock.Feature{
		PID: pid, Locks: conf.Locks, Owner: lockOwner{d}, Winners: &srv.winners, Own: db.lookups, Signals: db.signals, Log: conf.Log, OldestUser: conf.OldestUser,
	}
	f.tables.Reserve = func(pid int32) tablelock.Reservation { return conf.Reserve(pid) }
	if conf.Reserve == nil {
		f.tables.Locks = nil
	}
	f.rows = rowlock.Feature{
		PID: pid, Rows: conf.Rows, Sole: conf.SoleLocker, Busy: db.busy, Own: db.lookups, Log: conf.Log, Committing: lockOwner{d}.Committing,
		Parsed: func(name string) *statement.Query { return d.session.Parsed(name) },
	}
	wantsLeader, _ := l.WantsLeader() // only an invalid mtm.route fails, which was refused during the login
	f.drawn.Routed = wantsLeader && !l.ClaimsAdmin
	f.drawn.Heads, _ = conf.Numbers.(drawn.Heads)
	f.serial = serial.Feature{Certifier: conf.Certifier, Oldest: srv.oldestMark, Elsewhere: srv.serializableElsewhere, Likely: l.Defaults.Serializable}
	f.serial.Reports, _ = conf.Certifier.(serial.Reports)
	f.serial.Own = db.signals
	f.listen = feature.Listen{Channels: conf.Channels}

	var list []plan.Feature
	add := func(feature plan.Feature, enabled bool) {
		if enabled {
			list = append(list, feature)
		}
	}
	add(&f.advisory, true)
	add(&f.tables, conf.Reserve != nil)
	add(&f.rows, conf.Rows != nil)
	add(&f.drawn, conf.Writer != nil)
	add(&f.serial, true)
	add(ddl.Feature{}, true)
	add(feature.Hide{}, true)
	add(feature.TwoPhase{Announce: conf.Commits.Announce, Retries: conf.RetryAutocommit, Retried: func() { f.Count(session.Retried) }}, true)
	add(index.Feature{
		PID: pid,
		Build: func(ctx context.Context, x index.HiddenIndex) (func(), *mtm.Error) {
			return conf.Indexes.Build(ctx, HiddenIndex(x))
		},
		Drop: func(ctx context.Context, x index.HiddenIndex) { conf.Indexes.Drop(ctx, HiddenIndex(x)) },
	}, conf.Indexes != nil)
	reindexing := index.Reindexing{Failed: conf.ReindexFailed, Running: f.reindexing.Store}
	if conf.Everywhere != nil {
		reindexing.Everywhere = func(ctx context.Context, o index.Reindex) []*mtm.Error { return conf.Everywhere(ctx, Reindex(o)) }
	}
	add(reindexing, true)
	add(&feature.Statistics{Elsewhere: func(ctx context.Context, a feature.Analyze) []*mtm.Error { return conf.Analyze(ctx, Analyze(a)) }}, conf.Analyze != nil)
	add(feature.OneNode{Node: srv.conf.Node}, l.Forwarded)
	add(feature.Untrack{}, l.Defaults.TracksGIDs)
	add(&f.virtual, l.Defaults.Virtual)
	add(&f.listen, conf.Channels != nil)
	add(feature.Bootstrap{Founder: db.founder}, db.founder != nil)
	add(f.databaseFeature(), srv.databases != nil)
	add(f, true)

	d.session = session.New(session.Config{
		Env: f, Features: list, Settings: l.Settings, ReadOnly: l.Defaults.ReadOnly, Retries: conf.RetryAutocommit, Turns: turnsOf(conf.Commits, l),
	})
	d.timer = time.AfterFunc(time.Hour, d.tick)
	if d.timer.Stop(); l.Defaults.ChecksClient {
		f.hangUp.Do(d.watchHangUp)
	}
	return d
}

// refresh updates the session's cached flag that says whether advisory locks, row locks and SERIALIZABLE hold across nodes. It is called before each
// input of the client, each statement and each commit.
func (f *features) refresh() { f.clusterLocks.Store(f.d.srv.clusterLocks()) }

// close releases the session's cluster-wide locks and its LISTEN subscriptions.
func (f *features) close() {
	f.tables.Close()
	f.rows.Close()
	f.advisory.Close()
	f.listen.Close()
	if f.call != nil {
		_ = f.call.Close() // a hook that is left waiting gets no order
	}
	if failed := f.d.db.conf.ReindexFailed; failed != nil && f.reindexing.Load() {
		failed()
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
		if conf.Asked != nil {
			conf.Asked()
		}
		return nil, true
	case msg[0] == 'C':
		if notice := relay.SystemNotice(f.d.srv.conf.Node, msg); notice != nil {
			f.d.input(bystander, func(s *session.Session) { s.Jobs().Warn(notice) })
		}
	case msg[0] == 'N':
		return nil, f.advisory.Notice(body)
	case msg[0] == 'E' && conf.Numbers != nil && wire.Field(body, 'C') == "2200H":
		// nextval() has hit the sequence's limit. If that is only the end of the range allocated to this node, Short has more values allocated.
		if conf.Numbers.Short(context.Background(), wire.Field(body, 'M'), jobConn{f.d}.State().Settings.Encoding) {
			return session.ErrShort, false
		}
	case msg[0] == 'E' && conf.Numbers != nil && wire.Field(body, 'C') == "22003" && wire.Field(body, 'R') == "do_setval":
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
	if tell := f.d.db.conf.StorageError; tell != nil {
		tell(&pgconn.PgError{Code: wire.Field(fields, 'C'), Message: wire.Field(fields, 'M'), File: wire.Field(fields, 'F')})
	}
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
	switch large := f.d.db.large; {
	case large == nil:
		return plan.SendsNone
	case large.MissedLargeObjects():
		return plan.ChecksAll
	}
	return plan.ChecksLikely
}

func (f *features) Split(text string) ([]*statement.Statement, bool) {
	if standIn := (feature.Bootstrap{Founder: f.d.db.founder}).Split(text); standIn != nil {
		return standIn, true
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
