package seqalloc

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm/daemon/fault"
	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/logkey"
	"mtm/internal/process/retry"
)

var taskAllocate = retry.Task{Failure: "could not allocate a sequence range", Hint: retry.SeePostgres, Level: slog.LevelDebug}

// Commits commits a transaction on all nodes; it is a part of gateway.Commits.
type Commits interface {
	Refused() *mtm.Error
	Permit(ctx context.Context, age uint64) (mtm.GID, error)
	Prepared(gid mtm.GID, err *mtm.Error, unknown bool)
	Wait(ctx context.Context, gid mtm.GID) *mtm.Error
	Cancel(gid mtm.GID)
}

// Config is what Blocks needs.
type Config struct {
	Commits Commits
	Connect localpg.ConnectFunc
	Log     *slog.Logger
	// OnDemand saves a connection in a database without such sequences: Run opens none until a session asks for numbers, or Look finds one.
	OnDemand bool
}

// How often sequences of mode block are looked at.
const (
	blocksIdle = time.Second            // while nobody counts by one
	blocksBusy = 100 * time.Millisecond // for blocksCalm after numbers were drawn
	blocksCalm = 10 * time.Second

	blocksShare = 20                     // one part in so many of the time is spent on many sequences, unless they must be looked at
	blocksWait  = 3 * time.Second        // how long a session waits for numbers
	blocksRetry = 200 * time.Millisecond // at most, after a conflict with a node that drew at the same time
)

// Blocks draws numbers for the sequences of mode block ahead of those who count (package schema's blocks.sql). It implements
// gateway.Numbers.
type Blocks struct {
	cfg    Config
	wanted chan chan struct{} // closed when a round that began later is over
	ends   chan blockEnd
	orders chan reservation

	needed chan struct{} // closed by need
	need   func()

	errands chan errand
}

// reservation asks for n numbers of a sequence, at once.
type reservation struct {
	seq  uint32
	n    int64
	done chan *mtm.Error // has room for one; closed if nobody knows whether they were drawn
}

// blockEnd asks whether a message of PostgreSQL's is about the end of a range.
type blockEnd struct {
	message, encoding string
	is                chan bool // has room for one; closed if PostgreSQL has not said
}

// ask has PostgreSQL answer. A message that is not in its encoding, which the client has only just changed, is about no range: asking again would not help.
func (q blockEnd) ask(ctx context.Context, conn *pgx.Conn) (is bool, err error) {
	err = conn.QueryRow(ctx, `SELECT mtm.is_block_end(pg_catalog.convert_from($1, $2))`, []byte(q.message), q.encoding).Scan(&is)
	if e, ok := errors.AsType[*pgconn.PgError](err); ok && strings.HasPrefix(e.Code, "22") { // data exception
		return false, nil
	}
	if is && err == nil {
		err = q.leaveSpent(ctx, conn)
	}
	return is, err
}

// New makes Blocks. It starts no goroutine.
func New(cfg Config) *Blocks {
	b := &Blocks{cfg: cfg, wanted: make(chan chan struct{}), ends: make(chan blockEnd), orders: make(chan reservation), needed: make(chan struct{})}
	b.errands = make(chan errand)
	if b.need = sync.OnceFunc(func() { close(b.needed) }); !cfg.OnDemand {
		b.need()
	}
	return b
}

// Look finds out, in another task's session, whether the database has got a sequence of mode block. See Config.OnDemand.
func (b *Blocks) Look(ctx context.Context, conn *pgx.Conn) error {
	select {
	case <-b.needed:
		return nil
	default:
	}
	var has bool
	err := conn.QueryRow(ctx, "SELECT EXISTS (SELECT FROM mtm.blocks)").Scan(&has)
	if has {
		b.need()
	}
	return err
}

// Short implements gateway.Numbers. Its session may be ended while it draws, for a replicated transaction that it blocks. If nobody can tell
// in time, the answer is yes: a client who repeats needlessly gets another answer then.
func (b *Blocks) Short(ctx context.Context, message, encoding string) bool {
	ctx, cancel := context.WithTimeout(ctx, blocksWait)
	defer cancel()
	for ctx.Err() == nil {
		q := blockEnd{message: message, encoding: encoding, is: make(chan bool, 1)}
		if is, ok := askBlocks(ctx, b, b.ends, q, q.is); ok {
			return is
		}
	}
	return true
}

// Refill implements gateway.Numbers.
func (b *Blocks) Refill(ctx context.Context) {
	done := make(chan struct{})
	askBlocks(ctx, b, b.wanted, done, done)
}

// Reserve draws n numbers of the sequence with the OID seq for a session that asks for them.
func (b *Blocks) Reserve(ctx context.Context, seq uint32, n int64) *mtm.Error {
	r := reservation{seq: seq, n: n, done: make(chan *mtm.Error, 1)}
	if e, ok := askBlocks(ctx, b, b.orders, r, r.done); ok {
		return e
	}
	return &mtm.Error{Code: mtm.CodeSerialization, Msg: "timed out allocating a sequence range"}
}

// askBlocks asks q, and waits for its answer, for blocksWait in all. ok: there is one.
func askBlocks[Q, A any](ctx context.Context, b *Blocks, asked chan<- Q, q Q, answered <-chan A) (a A, ok bool) {
	b.need()
	ctx, cancel := context.WithTimeout(ctx, blocksWait)
	defer cancel()
	select {
	case asked <- q:
	case <-ctx.Done():
		return a, false
	}
	select {
	case a, ok = <-answered:
		return a, ok
	case <-ctx.Done():
		return a, false
	}
}

// Run draws until ctx ends; a PostgreSQL that is away is tried again.
func (b *Blocks) Run(ctx context.Context) error {
	if err := b.runErrands(ctx); err != nil {
		return err
	}
	for {
		err := b.session(ctx)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		taskAllocate.Failed(b.cfg.Log, err)
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(localpg.Retry):
		}
	}
}

func (b *Blocks) session(ctx context.Context) error {
	conn, err := b.cfg.Connect(ctx, pgpool.Numbers)
	if err != nil {
		return err
	}
	defer conn.Close(context.WithoutCancel(ctx))
	var busy time.Time // when numbers were drawn
	var waiting []chan struct{}
	defer func() { release(waiting) }()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		asked := false
		select {
		case <-ctx.Done():
			return ctx.Err()
		case q := <-b.ends:
			is, err := q.ask(ctx, conn)
			if err != nil {
				close(q.is)
				return err
			}
			if q.is <- is; !is {
				continue
			}
			asked = true
		case r := <-b.orders:
			failure, err := b.fill(ctx, conn, r)
			if err != nil {
				close(r.done)
				return err
			}
			r.done <- failure
			continue
		case run := <-b.errands:
			if run(ctx, conn); conn.IsClosed() {
				return errSessionLost
			}
			continue
		case done := <-b.wanted:
			waiting = append(waiting, done)
		case <-timer.C:
		}
		began := time.Now()
		again, drawn, err := b.round(ctx, conn, asked || len(waiting) > 0)
		if err != nil {
			return err
		}
		if drawn {
			busy = time.Now()
		}
		switch {
		case again:
			timer.Reset(rand.N(blocksRetry))
			if !drawn { // who waits goes on waiting
				continue
			}
		case time.Since(busy) < blocksCalm:
			timer.Reset(max(blocksBusy, min(2*blocksIdle, blocksShare*time.Since(began))))
		default:
			timer.Reset(retry.Until(blocksIdle) + min(blocksIdle, (blocksShare*time.Since(began)).Truncate(blocksIdle)))
		}
		release(waiting)
		waiting = waiting[:0]
	}
}

func release(waiting []chan struct{}) {
	for _, done := range waiting {
		close(done)
	}
}

// round puts to use what was drawn, and draws what there is to be drawn. again: somebody else, perhaps another node, came first.
func (b *Blocks) round(ctx context.Context, conn *pgx.Conn, asked bool) (again, drawn bool, err error) {
	if b.cfg.Commits.Refused() != nil {
		return false, false, nil
	}
	seqs, wants, err := tend(ctx, conn, asked)
	if err != nil || len(seqs) == 0 {
		return false, false, err
	}
	failure, err := b.draw(ctx, conn, new(bool), `SELECT mtm.draw_blocks($1, $2) > 0`, seqs, wants)
	if err != nil {
		return false, false, err
	}
	if failure != nil {
		if mtm.SafeToRetry(failure) { // as after a conflict with another node, which is no fault
			b.cfg.Log.Debug(taskAllocate.Failure, logkey.Error, failure)
		} else {
			taskAllocate.Failed(b.cfg.Log, failure)
		}
		return mtm.SafeToRetry(failure), false, nil
	}
	seqs, _, err = tend(ctx, conn, false)
	return len(seqs) > 0, true, err
}

// tend returns for which sequences how many numbers are wanted.
func tend(ctx context.Context, conn *pgx.Conn, asked bool) (seqs []uint32, wants []int64, err error) {
	err = pgx.BeginTxFunc(ctx, conn, drawing, func(tx pgx.Tx) error {
		rows, err := tx.Query(ctx, `SELECT seq, want FROM mtm.tend_blocks($1)`, asked)
		if err != nil {
			return err
		}
		var seq uint32
		var want int64
		_, err = pgx.ForEachRow(rows, []any{&seq, &want}, func() error {
			seqs, wants = append(seqs, seq), append(wants, want)
			return nil
		})
		return err
	})
	return seqs, wants, err
}

var drawing = pgx.TxOptions{IsoLevel: pgx.ReadCommitted, AccessMode: pgx.ReadWrite}

// fill carries out a reservation.
func (b *Blocks) fill(ctx context.Context, conn *pgx.Conn, r reservation) (failure *mtm.Error, err error) {
	if failure := b.cfg.Commits.Refused(); failure != nil {
		return failure, nil
	}
	for try := 0; try < 5; try++ {
		failure, err = b.draw(ctx, conn, new(bool), `SELECT mtm.draw_block($1, $2)`, r.seq, r.n)
		if err != nil || failure == nil || !mtm.SafeToRetry(failure) {
			break
		}
	}
	if err != nil || failure != nil {
		return failure, err
	}
	err = pgx.BeginTxFunc(ctx, conn, drawing, func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, `SELECT mtm.use_block($1, true)`, r.seq)
		return err
	})
	return nil, err
}

// draw is one transaction of the whole cluster, in which the query draws, and says in drawn whether it did. failure: it was not committed, or nobody
// knows; err: the session is of no use.
func (b *Blocks) draw(ctx context.Context, conn *pgx.Conn, drawn *bool, query string, args ...any) (failure *mtm.Error, err error) {
	return commitThrough(ctx, b.cfg.Commits, conn, func(tx pgx.Tx) (bool, error) {
		err := tx.QueryRow(ctx, query, args...).Scan(drawn)
		return *drawn, err
	})
}

// commitThrough runs work in a transaction, and commits that on all nodes if work says so. Its results are those of draw.
func commitThrough(ctx context.Context, commits Commits, conn *pgx.Conn, work func(pgx.Tx) (bool, error)) (failure *mtm.Error, err error) {
	tx, err := conn.BeginTx(ctx, drawing)
	if err != nil {
		return nil, err
	}
	defer func() {
		if conn.PgConn().TxStatus() != 'I' { // after PREPARE there is none to end, and PostgreSQL would log a warning
			tx.Rollback(context.WithoutCancel(ctx)) //nolint:errcheck // the session is broken then
		}
	}()
	if commit, err := work(tx); err != nil {
		return refusedDraw(err)
	} else if !commit {
		return nil, nil
	}
	gid, err := commits.Permit(ctx, 0)
	if err != nil {
		var e *mtm.Error
		if errors.As(err, &e) {
			return e, nil
		}
		return nil, err
	}
	_, err = conn.PgConn().Exec(ctx, `SELECT pg_catalog.pg_logical_emit_message(true, 'mtm', 'wait='); `+gid.SQL("PREPARE TRANSACTION")).ReadAll()
	if err != nil {
		failure, err := refusedDraw(err)
		commits.Prepared(gid, failure, err != nil)
		return failure, err
	}
	commits.Prepared(gid, nil, false)
	fault.Point("numbers-prepared")
	return commits.Wait(ctx, gid), nil
}

// refusedDraw tells an error of PostgreSQL's from the end of the session.
func refusedDraw(err error) (*mtm.Error, error) {
	var e *pgconn.PgError
	if !errors.As(err, &e) || e.Severity == "FATAL" {
		return nil, fmt.Errorf("allocate a sequence range: %w", err)
	}
	code := e.Code
	if code == pgpool.CodeLockTimeout || code == "57014" || code == pgpool.CodeDeadlock { // somebody else has the row
		code = mtm.CodeSerialization
	}
	return &mtm.Error{Code: code, Msg: e.Message, Detail: e.Detail, Hint: e.Hint, Err: err}, nil
}
