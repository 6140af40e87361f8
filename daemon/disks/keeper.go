package disks

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/internal/pg/fulldisk"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/retry"
)

const (
	lookEvery    = time.Second
	lookEveryLow = 100 * time.Millisecond // while a disk is low
	lookLimit    = 30 * time.Second       // bounds one look, with the writing of pieces
	connectLimit = 2 * time.Second
	neededFor    = time.Second // how long a call of Need counts

	// The pauses of RunCheckpoints grow from the first to the last.
	firstCheckpoint = time.Second
	lastCheckpoint  = time.Minute
)

var taskReserve = retry.Task{Failure: "could not keep the reserve of disk space", Hint: "A full disk may then have to be emptied by other means than SQL."}

// Config is what a Keeper needs.
type Config struct {
	DataDir string
	Connect localpg.ConnectFunc
	IsNode  func() bool // PostgreSQL is left alone until the daemon belongs to a cluster
	// Abort aborts the transaction of a gateway's session, and ignores any other process.
	Abort func(pid int32, cause *mtm.Error)
	// Grown is Journal.Grown.
	Grown func() int64
	// Checkpoint asks for a checkpoint of the journal, at which that gives up what its disk has no room for. It must not block.
	Checkpoint func()
	Log        *slog.Logger
}

// Keeper keeps the reserves of a node's disks. It is safe for concurrent use.
type Keeper struct {
	cfg    Config
	wake   chan struct{}
	needed atomic.Pointer[time.Time]
	next   atomic.Pointer[chan struct{}] // is closed at the end of the next look
	alarm  atomic.Bool
	full   atomic.Pointer[mtm.Error]
	shown  atomic.Pointer[[]disk]

	// Only Run uses these.
	pg    *server
	disks []*disk
	tried time.Time // to connect
	// writers are those that were writing when a disk became full, and still are.
	writers      []writer
	writersKnown bool
}

var _ fulldisk.Reserve = (*Keeper)(nil)

// New makes a Keeper, which knows of no disk before Run.
func New(cfg Config) *Keeper {
	k := &Keeper{cfg: cfg, wake: make(chan struct{}, 1)}
	k.shown.Store(new([]disk))
	k.next.Store(new(make(chan struct{})))
	return k
}

// Full implements fulldisk.Reserve.
func (k *Keeper) Full() *mtm.Error { return k.full.Load() }

// Need implements fulldisk.Reserve.
func (k *Keeper) Need() <-chan struct{} {
	if k.Full() == nil {
		return nil
	}
	defer k.lookNow()
	k.needed.Store(new(time.Now()))
	return *k.next.Load()
}

// Suspect takes an error of PostgreSQL, and has the disks measured at once if it says that one is full. It does not block.
func (k *Keeper) Suspect(err error) {
	if fulldisk.Is(err) {
		k.alarm.Store(true)
		k.lookNow()
	}
}

func (k *Keeper) lookNow() {
	select {
	case k.wake <- struct{}{}:
	default:
	}
}

// Run keeps the reserves until ctx ends, and returns its error.
func (k *Keeper) Run(ctx context.Context) error {
	defer k.disconnect()
	defer k.full.Store(nil) // nobody could end the refusals
	k.disks = findDisks(k.cfg.DataDir, nil)
	for {
		if err := k.look(ctx); err != nil && ctx.Err() == nil {
			taskReserve.Failed(k.cfg.Log, err)
		} else {
			taskReserve.Succeeded(k.cfg.Log)
		}
		pause := lookEvery
		if slices.ContainsFunc(k.disks, func(d *disk) bool { return d.blind == nil && d.free < lowBytes }) {
			pause = lookEveryLow
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-k.wake:
		case <-time.After(pause):
		}
	}
}

func (k *Keeper) look(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, lookLimit)
	defer cancel()
	k.connect(ctx)
	defer close(*k.next.Swap(new(make(chan struct{}))))
	at := k.needed.Load()
	now := occasion{pg: k.pg, needed: at != nil && time.Since(*at) < neededFor, alarm: k.alarm.Swap(false)}
	full := false
	for _, d := range k.disks {
		if d.blind != nil && full {
			continue // it may be the same disk, whose released space would be taken again
		}
		err = errors.Join(err, d.tend(ctx, now))
		full = full || d.lacking > 0
	}
	if own := k.disks[0]; own.size > 0 && k.cfg.Grown() >= max(own.free/2, segment) {
		k.cfg.Checkpoint() // or the journal would fill a small disk by itself
	}
	shown := make([]disk, len(k.disks))
	for i, d := range k.disks {
		shown[i] = *d
	}
	k.shown.Store(&shown)
	return errors.Join(err, k.follow(ctx, full))
}

// follow publishes whether a disk is full. Transactions that are writing as it becomes so are aborted until they have ended, or one could use up the reserve.
func (k *Keeper) follow(ctx context.Context, full bool) error {
	if !full {
		k.full.Store(nil)
		k.writers, k.writersKnown = nil, false
		return nil
	}
	k.full.Store(errFull)
	if k.pg == nil || k.writersKnown && len(k.writers) == 0 {
		return nil
	}
	now, err := k.pg.writers(ctx)
	if err != nil {
		return err
	}
	if k.writersKnown { // those that have begun since may be freeing space
		now = slices.DeleteFunc(now, func(w writer) bool { return !slices.Contains(k.writers, w) })
	}
	for _, w := range now {
		k.cfg.Abort(w.PID, errFull)
	}
	k.writers, k.writersKnown = now, true
	return nil
}

// connect replaces a session that has ended. A new one may find other directories, and finds no pieces after a crash.
func (k *Keeper) connect(ctx context.Context) {
	if k.pg != nil && k.pg.conn.PgConn().CheckConn() != nil { //nolint:staticcheck // unlike Ping, it sends nothing
		k.disconnect()
	}
	if k.pg != nil || time.Since(k.tried) < localpg.Retry || !k.cfg.IsNode() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, connectLimit)
	defer cancel()
	defer func() { k.tried = time.Now() }()
	conn, err := k.cfg.Connect(ctx, pgpool.Disks)
	if err != nil {
		return // others report that
	}
	if k.pg, err = newServer(ctx, conn); err != nil {
		localpg.CloseNow(conn)
		k.pg = nil
		return
	}
	k.disks = findDisks(k.cfg.DataDir, k.pg)
}

func (k *Keeper) disconnect() {
	if k.pg != nil {
		localpg.CloseNow(k.pg.conn)
		k.pg = nil
	}
}

// RunCheckpoints has the journal and the WAL give up their old segments while their disk is full. With writes refused, no checkpoint would come
// soon. A checkpoint of PostgreSQL crashes it if its data has no room, so there is none then. RunCheckpoints returns ctx's error.
func (k *Keeper) RunCheckpoints(ctx context.Context) error {
	for n := 1; ; {
		if err := retry.Pause(ctx, mtm.Backoff(firstCheckpoint, lastCheckpoint, n)); err != nil {
			return err
		}
		var full role
		for _, d := range *k.shown.Load() {
			if d.lacking > 0 {
				full |= d.role
			}
		}
		if n++; full == 0 {
			n = 1
		}
		if full&holdsJournal != 0 {
			k.cfg.Checkpoint()
		}
		if full&(holdsWAL|holdsData) != holdsWAL {
			continue
		}
		if conn, err := k.cfg.Connect(ctx, pgpool.Disks); err == nil {
			_, _ = conn.Exec(ctx, "CHECKPOINT") // the warning stays if it fails
			localpg.CloseNow(conn)
		}
	}
}
