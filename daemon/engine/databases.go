package engine

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"mtm/coordinator"
	"mtm/daemon/demand"
	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/internal/process/retry"
	"mtm/logrep"
	"mtm/logrep/apply"
	"mtm/logrep/capture"
)

// Each replicated database other than the home database has its own Capture (logical decoding) and Finisher (COMMIT and ROLLBACK PREPARED). They
// run while the database has transactions in flight on this node, and linger afterwards: a start costs as much as ten commits or more.

var taskPlace = retry.Task{Failure: "could not find the database of a prepared transaction", Hint: retry.SeePostgres}

// SpareWALSenders is how many of max_wal_senders are left to backups and standbys. One more decodes the main database, and the rest the others.
const SpareWALSenders = 3

// others starts and stops logical decoding and the connections for COMMIT and ROLLBACK PREPARED (the "drivers") of all replicated databases but the
// main (home) one. It tracks which database each transaction in flight belongs to, and routes every COMMIT or ROLLBACK PREPARED, also of the home
// database, to a connection to that database.
type others struct {
	logrep logrep.Config
	sink   *sink
	home   *Member
	find   func(context.Context, mtm.GID) (mtm.DatabaseID, error) // find asks PostgreSQL in which database a transaction is prepared.

	captures, finishers *demand.Pool
	// strays, of capacity 1, signals that a COMMIT or ROLLBACK PREPARED went to the wrong database, and is queued to be routed again.
	strays chan struct{}
	// used is true once any database other than the main (home) one has been used. Until then, looking up a transaction's database skips the mutex.
	used atomic.Bool

	mu      sync.Mutex
	drivers map[mtm.DatabaseID]*drivers
	placed  map[mtm.GID]placement
	// ending holds a function for each COMMIT or ROLLBACK PREPARED in progress. It is called when the command has ended, and lets the connection to
	// that database close when idle.
	ending map[mtm.GID][]func()
	// stray lists the COMMIT and ROLLBACK PREPARED commands that mtmd ran in a wrongly guessed database, and must repeat in the right one.
	stray []coordinator.Finish
}

// drivers holds one database's logical decoding (Capture) and its runner of COMMIT and ROLLBACK PREPARED (Finisher), with the handles that
// start and stop them on demand.
type drivers struct {
	capture *capture.Capture
	// finisher runs COMMIT and ROLLBACK PREPARED in this database. It is replaced each time that it is started on demand.
	finisher             atomic.Pointer[apply.Finisher]
	capturing, finishing *demand.Part
}

// placement records which database a transaction in flight belongs to. mtmd closes its idle connections to a database, so until release is called the
// placement keeps open those that the transaction needs: for COMMIT PREPARED and, for a local client's commit, for logical decoding.
type placement struct {
	*drivers
	release func()
	// permitted is true if a client of this node is committing the transaction. mtmd's connections to its database then stay open until all nodes have
	// ended it (coordinator.Release), rather than only until it has ended here.
	permitted bool
}

func newOthers(cfg logrep.Config, s *sink, home *Member, from Startup) *others {
	limits := demand.Limits{Linger: demand.Linger, Tenure: time.Second}
	o := &others{
		logrep: cfg, sink: s, home: home, find: from.FindPrepared, finishers: demand.NewPool(limits), strays: make(chan struct{}, 1),
		drivers: map[mtm.DatabaseID]*drivers{}, placed: map[mtm.GID]placement{}, ending: map[mtm.GID][]func(){},
	}
	limits.Seats = max(from.MaxSenders-SpareWALSenders-1, 1)
	o.captures = demand.NewPool(limits)
	return o
}

func (o *others) of(id mtm.DatabaseID) *drivers {
	o.mu.Lock()
	defer o.mu.Unlock()
	if d := o.drivers[id]; d != nil {
		return d
	}
	d := &drivers{capture: o.home.Capture.Follower(id, followerSink{o.sink, id})}
	d.capturing = o.captures.Add(func(int) func(context.Context) { return d.follow() })
	d.finishing = o.finishers.Add(func(seat int) func(context.Context) {
		cfg := o.logrep
		cfg.Database, cfg.FinishSeat, cfg.Elsewhere = id, seat, o.elsewhere
		f := apply.NewFinisher(cfg, o.sink)
		d.finisher.Store(f)
		return func(ctx context.Context) {
			_ = f.Run(ctx) // Ignore the error: Run returns only when ctx ends.
			o.home.applier.Vacate(id)
		}
	})
	o.drivers[id] = d
	o.used.Store(true)
	return d
}

// follow begins a life of the database's decoding. An idle one without a stream is stopped: it would keep the main database's slot from advancing.
func (d *drivers) follow() (run func(context.Context)) {
	decode := d.capture.Follow()
	return func(ctx context.Context) {
		var watcher sync.WaitGroup
		defer watcher.Wait()
		watcher.Go(func() {
			for retry.Pause(ctx, demand.Brief) == nil {
				limited, cancel := context.WithTimeout(ctx, demand.Brief)
				if d.capture.Connected(limited, func() bool { return ctx.Err() != nil }) != nil && ctx.Err() == nil {
					d.capturing.StopIfUnused()
				}
				cancel()
			}
		})
		decode(ctx)
	}
}

// placeRemote records in which database to run COMMIT or ROLLBACK PREPARED for a transaction of another node, or one found prepared at startup, and
// keeps that connection open. The cluster's main (home) database is the default, and is always connected.
func (o *others) placeRemote(gid mtm.GID, id mtm.DatabaseID) {
	if id != mtm.HomeDatabase {
		d := o.of(id)
		o.place(gid, placement{drivers: d, release: d.finishing.Keep()})
	}
}

func (o *others) place(gid mtm.GID, p placement) {
	o.mu.Lock()
	_, known := o.placed[gid]
	if !known {
		o.placed[gid] = p
	}
	o.mu.Unlock()
	if known {
		p.release()
	}
}

// unplace forgets which database transaction gid belongs to, and lets mtmd's connections to it close when idle. It is called with permitted true when
// all nodes have ended gid, which affects only a local client's commit, and with false when gid has ended here, which affects only the others.
func (o *others) unplace(gid mtm.GID, permitted bool) {
	if !o.used.Load() {
		return
	}
	o.mu.Lock()
	p, known := o.placed[gid]
	if known = known && p.permitted == permitted; known {
		delete(o.placed, gid)
	}
	o.mu.Unlock()
	if known {
		p.release()
	}
}

// driversOf returns the objects that decode and finish transactions in gid's database, or nil if that is the main (home) database or is unknown.
func (o *others) driversOf(gid mtm.GID) *drivers {
	if !o.used.Load() {
		return nil
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.placed[gid].drivers
}

func (o *others) captureOf(gid mtm.GID) *capture.Capture {
	if d := o.driversOf(gid); d != nil {
		return d.capture
	}
	return o.home.Capture
}

func (o *others) captureIn(id mtm.DatabaseID) *capture.Capture {
	if id == mtm.HomeDatabase {
		return o.home.Capture
	}
	return o.of(id).capture
}

// finishable implements logrep.Config.Finishable.
func (o *others) finishable(ctx context.Context, id mtm.DatabaseID) error {
	f := o.home.Finisher
	if id != mtm.HomeDatabase {
		f = o.of(id).finisher.Load()
	}
	// The database was dropped, so there is no connection for COMMIT PREPARED to wait for. Applying the transaction will fail by itself.
	if f == nil {
		return nil
	}
	return f.Connected(ctx)
}

// Finish commits or rolls back the prepared transaction gid in its recorded database, or else in the home database. A wrong guess is safe:
// PostgreSQL refuses to end a transaction that was prepared in another database.
func (o *others) Finish(gid mtm.GID, commit bool) { o.finishIn(o.driversOf(gid), gid, commit) }

func (o *others) finishIn(d *drivers, gid mtm.GID, commit bool) {
	if d == nil {
		o.home.Finisher.Finish(gid, commit)
		return
	}
	release := d.finishing.Keep()
	o.mu.Lock()
	o.ending[gid] = append(o.ending[gid], release)
	o.mu.Unlock()
	d.finisher.Load().Finish(gid, commit)
}

// finished records that one COMMIT or ROLLBACK PREPARED of gid has ended, so that the connection to its database may close when idle.
func (o *others) finished(gid mtm.GID) {
	if !o.used.Load() {
		return
	}
	o.mu.Lock()
	uses := o.ending[gid]
	if delete(o.ending, gid); len(uses) > 1 {
		o.ending[gid] = uses[1:]
	}
	o.mu.Unlock()
	if len(uses) > 0 {
		uses[0]()
	}
}

// elsewhere handles a COMMIT or ROLLBACK PREPARED that failed because mtmd ran it in a database other than the one in which gid is prepared. It
// queues the command, for placeStrays to look up the right database and repeat it there. It implements logrep.Config.Elsewhere for all databases
// but the cluster's main one, which uses queueStray directly.
func (o *others) elsewhere(gid mtm.GID, commit bool) {
	o.finished(gid)
	o.queueStray(gid, commit)
}

func (o *others) queueStray(gid mtm.GID, commit bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.stray = append(o.stray, coordinator.Finish{GID: gid, Commit: commit})
	wake(o.strays)
}

// placeStrays repeats each COMMIT or ROLLBACK PREPARED that mtmd ran in the wrong database, after asking PostgreSQL for the right one. That happens
// because mtmd tries the main database when it has no record of a transaction's database. placeStrays runs until ctx ends.
func (o *others) placeStrays(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-o.strays:
		}
		o.mu.Lock()
		stray := o.stray
		o.stray = nil
		o.mu.Unlock()
		for _, x := range stray {
			switch id, err := o.find(ctx, x.GID); {
			case err != nil:
				taskPlace.Failed(o.logrep.Log, err)
				time.AfterFunc(localpg.Retry, func() { o.queueStray(x.GID, x.Commit) })
			case id == mtm.HomeDatabase:
				o.finishIn(nil, x.GID, x.Commit)
			default:
				o.finishIn(o.of(id), x.GID, x.Commit)
			}
		}
	}
}

// followerSink receives the decoded transactions of one replicated database, and tags them with that database. The cluster's main database, which
// holds mtm's own state, needs no tag and has no followerSink.
type followerSink struct {
	*sink
	database mtm.DatabaseID
}

func (s followerSink) Captured(gid mtm.GID, lsn mtm.LSN, p mtm.Payload) {
	p.Database = s.database
	s.sink.Captured(gid, lsn, p)
}

func (s followerSink) Refused(gid mtm.GID, lsn mtm.LSN, err *mtm.Error) {
	s.refused(gid, lsn, s.database, err)
}

func (s followerSink) Incident(text string) {
	s.incident(s.database, text+", in "+s.describe(s.database))
}
