package engine

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"mtm"
	"mtm/coordinator"
	"mtm/internal/base/retry"
	"mtm/internal/node/demand"
	"mtm/internal/node/localpg"
	"mtm/logrep"
)

// A database beside the home has a Capture and a Finisher of its own, which run only while it has transactions in flight here.

var taskPlace = retry.Task{Failure: "could not find the database of a prepared transaction", Hint: retry.SeePostgres}

const (
	driverLinger = 5 * time.Second
	spareDrivers = 4
	maxFollowers = 16 // captures of other databases at once
	otherSenders = 4  // of max_wal_senders, what is left to the home and to backups
)

// others has the drivers of the other databases, and knows which transactions are theirs. It is the finisher of all.
type others struct {
	logrep logrep.Config
	sink   *sink
	home   *Member
	find   func(context.Context, mtm.GID) (mtm.DatabaseID, error) // asks PostgreSQL

	captures, finishers *demand.Pool
	strays              chan struct{} // capacity 1: stray is not empty
	used                atomic.Bool   // drivers has ever had an entry

	mu      sync.Mutex
	drivers map[mtm.DatabaseID]*drivers
	placed  map[mtm.GID]placement
	ending  map[mtm.GID][]func() // each Finish under way uses a Finisher
	stray   []coordinator.Finish // sent to the wrong database
}

// drivers are those of one database.
type drivers struct {
	capture              *logrep.Capture
	finisher             atomic.Pointer[logrep.Finisher] // of the latest life
	capturing, finishing *demand.Part
	committed            time.Time // when it last got a permit; others.mu
}

// placement says where a transaction is, and keeps the drivers that it needs.
type placement struct {
	*drivers
	release   func()
	permitted bool // it lasts until coordinator.Release; else until the transaction is not prepared
}

func newOthers(cfg logrep.Config, s *sink, home *Member, from Startup) *others {
	limits := demand.Limits{Spare: spareDrivers, Linger: driverLinger, Tenure: time.Second}
	o := &others{
		logrep: cfg, sink: s, home: home, find: from.FindPrepared, finishers: demand.NewPool(limits), strays: make(chan struct{}, 1),
		drivers: map[mtm.DatabaseID]*drivers{}, placed: map[mtm.GID]placement{}, ending: map[mtm.GID][]func(){},
	}
	limits.Seats = min(max(from.MaxSenders-otherSenders, 1), maxFollowers)
	o.captures = demand.NewPool(limits)
	return o
}

func (o *others) of(id mtm.DatabaseID) *drivers {
	o.mu.Lock()
	defer o.mu.Unlock()
	if d := o.drivers[id]; d != nil {
		return d
	}
	d := &drivers{capture: logrep.NewFollower(o.home.Capture, id, followerSink{o.sink, id})}
	d.capturing = o.captures.Add(func(int) func(context.Context) { return d.capture.Follow() })
	d.finishing = o.finishers.Add(func(seat int) func(context.Context) {
		cfg := o.logrep
		cfg.Database, cfg.FinishSeat, cfg.Elsewhere = id, seat, o.elsewhere
		f := logrep.NewFinisher(cfg, o.sink)
		d.finisher.Store(f)
		return func(ctx context.Context) { _ = f.Run(ctx) } // only ctx ends it
	})
	o.drivers[id] = d
	o.used.Store(true)
	return d
}

// placeRemote notes the database of a transaction that has no permit here.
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
	if p.permitted {
		p.committed = time.Now()
	}
	o.mu.Unlock()
	if known {
		p.release()
	}
}

// unplace forgets gid, if its placement is of that kind.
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

// driversOf is nil for a transaction of the home, or one that is not known.
func (o *others) driversOf(gid mtm.GID) *drivers {
	if !o.used.Load() {
		return nil
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.placed[gid].drivers
}

func (o *others) captureOf(gid mtm.GID) *logrep.Capture {
	if d := o.driversOf(gid); d != nil {
		return d.capture
	}
	return o.home.Capture
}

func (o *others) captureIn(id mtm.DatabaseID) *logrep.Capture {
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
	if f == nil { // the database was dropped, which the apply finds out by itself
		return nil
	}
	return f.Connected(ctx)
}

// Finish implements finisher. A wrong guess is safe: PostgreSQL refuses to end what another database has prepared.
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

// finished notes that a Finisher is done with gid.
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

// elsewhere implements logrep.Config.Elsewhere for the other databases, and notHome for the home.
func (o *others) elsewhere(gid mtm.GID, commit bool) {
	o.finished(gid)
	o.notHome(gid, commit)
}

func (o *others) notHome(gid mtm.GID, commit bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.stray = append(o.stray, coordinator.Finish{GID: gid, Commit: commit})
	wake(o.strays)
}

// placeStrays finishes them where PostgreSQL has them, until ctx ends.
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
				time.AfterFunc(localpg.Retry, func() { o.notHome(x.GID, x.Commit) })
			case id == mtm.HomeDatabase:
				o.finishIn(nil, x.GID, x.Commit)
			default:
				o.finishIn(o.of(id), x.GID, x.Commit)
			}
		}
	}
}

// followerSink is the sink of the Capture of one database.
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

func (s followerSink) Incident(text string) { s.incident(text + ", in " + s.describe(s.database)) }
