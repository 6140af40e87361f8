package dmq

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"sync"
	"time"

	"google.golang.org/grpc"

	"mtm/internal/mtm"
	"mtm/proto/mtmpb"
)

// Ahead lets a large payload travel while it is still being written. Its message follows on the same connection, so the bytes are sent
// once. If such a transfer fails, the message goes as any large one does. With the zero value nothing is sent ahead.
type Ahead struct {
	// Open reads a spill file that may not be committed yet.
	Open func(spill string) (io.ReadCloser, error)
	// Idle is how long a transfer waits for its file to grow.
	Idle time.Duration
	// Receive is told of a spill file of this node that a peer has begun to fill. It may be nil, or return nil.
	Receive func(from mtm.NodeID, spill string) mtm.Follower
}

const (
	aheadTransfers = 4                // at a time, per peer
	aheadMessage   = 10 * time.Second // how long a complete file waits for its message, at most
	aheadRollbacks = 16 << 10         // subtransactions in one chunk
)

var (
	errAheadDropped = errors.New("the payload was dropped")
	errAheadIdle    = errors.New("the transaction is idle")
)

// SendAhead begins to send a growing spill file to those of the nodes that are up, understand it, and are not sent too many already.
// It does not block. The result is nil if there are none.
func (q *Queue) SendAhead(to mtm.NodeSet, spill string) mtm.Follower {
	var all followers
	for _, l := range q.all() {
		if !to.Has(l.node) || q.cfg.Ahead.Open == nil {
			continue
		}
		if s := l.beginAhead(spill); s != nil {
			all = append(all, s)
		}
	}
	if len(all) == 0 {
		return nil
	}
	return all
}

// followers are the transfers of one file.
type followers []*aheadSend

// Grew implements mtm.Follower.
func (all followers) Grew(size int64) { all.note(func(p *progress) { p.size = size }) }

// RolledBack implements mtm.Follower.
func (all followers) RolledBack(subxid uint32) {
	all.note(func(p *progress) { p.rolledBack = append(p.rolledBack, subxid) })
}

// Ended implements mtm.Follower.
func (all followers) Ended(complete bool) {
	if complete {
		all.note(func(p *progress) { p.complete = true })
		return
	}
	for _, s := range all {
		s.drop()
	}
}

func (all followers) note(change func(*progress)) {
	for _, s := range all {
		s.note(change)
	}
}

// aheadQueue holds the transfers of one link.
type aheadQueue struct {
	begun chan *aheadSend       // has room for aheadTransfers
	open  map[string]*aheadSend // by spill file; link.mu
}

func newAheadQueue() aheadQueue {
	return aheadQueue{begun: make(chan *aheadSend, aheadTransfers), open: map[string]*aheadSend{}}
}

// aheadSend is the transfer of one growing file to one peer, within one session.
type aheadSend struct {
	l            *link
	spill        string
	mine, theirs end
	over         <-chan struct{} // the session is
	wake         chan struct{}   // capacity 1: there is progress
	dropped      chan struct{}
	drop         func()
	done         chan struct{} // closed when err is set
	err          error         // nil: the peer has the message

	mu       sync.Mutex
	progress progress
}

// progress is what there is to send.
type progress struct {
	size       int64
	rolledBack []uint32 // not sent yet
	complete   bool
	job        *job // the message
}

func (l *link) beginAhead(spill string) *aheadSend {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.up || len(l.ahead.open) >= aheadTransfers || l.ahead.open[spill] != nil {
		return nil
	}
	s := &aheadSend{
		l: l, spill: spill, mine: l.mine, theirs: l.theirs, over: l.changed,
		wake: make(chan struct{}, 1), dropped: make(chan struct{}), done: make(chan struct{}),
	}
	s.drop = sync.OnceFunc(func() { close(s.dropped) })
	l.ahead.open[spill] = s
	l.ahead.begun <- s
	return s
}

// runAhead carries out the transfers that are begun, until ctx is done.
func (l *link) runAhead(ctx context.Context) error {
	var transfers sync.WaitGroup
	defer transfers.Wait()
	for {
		select {
		case <-ctx.Done():
			return nil
		case s := <-l.ahead.begun:
			call, cancel := context.WithCancelCause(ctx)
			transfers.Go(func() { s.watch(call, cancel) })
			transfers.Go(func() {
				defer cancel(nil)
				s.end(cause(call, s.send(call, cancel)))
			})
		}
	}
}

// finishAhead sends j behind its payload, if that has gone ahead, and reports whether the peer has it.
func (l *link) finishAhead(ctx context.Context, j job) bool {
	l.mu.Lock()
	s := l.ahead.open[spilledIn(j.message).GetSpill()]
	l.mu.Unlock()
	if s == nil || s.mine != j.mine || s.theirs != j.theirs {
		return false
	}
	first := false
	s.note(func(p *progress) {
		if first = p.job == nil; first {
			p.job = &j
		}
	})
	if !first {
		return false
	}
	select {
	case <-s.done:
		return s.err == nil
	case <-ctx.Done():
		return false
	}
}

func (s *aheadSend) note(change func(*progress)) {
	select {
	case <-s.done:
		return
	default:
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	change(&s.progress)
	signal(s.wake)
}

// take gives the progress, with the next subtransactions that were rolled back.
func (s *aheadSend) take() progress {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.progress
	n := min(len(p.rolledBack), aheadRollbacks)
	p.rolledBack, s.progress.rolledBack = p.rolledBack[:n], p.rolledBack[n:]
	return p
}

// watch ends the call when its file or its session is gone.
func (s *aheadSend) watch(ctx context.Context, cancel context.CancelCauseFunc) {
	select {
	case <-s.dropped:
		cancel(errAheadDropped)
	case <-s.over:
		cancel(errStale)
	case <-ctx.Done():
	}
}

func (s *aheadSend) end(err error) {
	s.l.mu.Lock()
	delete(s.l.ahead.open, s.spill)
	s.l.mu.Unlock()
	s.err = err
	close(s.done)
	if err != nil {
		s.l.logger().Debug("stopped sending a large payload ahead", keyError, err)
	}
}

// send makes the call, on a connection of its own.
func (s *aheadSend) send(ctx context.Context, cancel context.CancelCauseFunc) error {
	file, err := s.l.cfg.Ahead.Open(s.spill)
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }()
	cc, closeConn, err := s.l.dial(ctx)
	if err != nil {
		return err
	}
	defer closeConn()
	call := &aheadCall{file: file, stall: time.AfterFunc(bulkStall, func() { cancel(fmt.Errorf("no progress for %v", bulkStall)) })}
	defer call.stall.Stop()
	if call.rpc, err = mtmpb.NewAheadClient(cc).Follow(ctx); err != nil {
		return err
	}
	err = call.send(&mtmpb.AheadChunk{Hello: s.l.bulkHello(s.mine), Peer: s.theirs.encode()})
	if err == nil {
		err = s.follow(ctx, call)
	}
	if err != nil && !errors.Is(err, io.EOF) { // EOF: the receiver has refused, and CloseAndRecv says why
		return err
	}
	_, err = call.rpc.CloseAndRecv()
	return err
}

// follow sends the file as it grows, and then its message.
func (s *aheadSend) follow(ctx context.Context, call *aheadCall) (err error) {
	for err == nil {
		switch p := s.take(); {
		case len(p.rolledBack) > 0: // before further data, so that the peer can skip their frames
			err = call.send(&mtmpb.AheadChunk{RolledBack: p.rolledBack})
		case call.sent < p.size:
			err = call.sendData(min(p.size-call.sent, bulkChunk))
		case p.job != nil:
			return call.send(&mtmpb.AheadChunk{Head: s.l.bulkHead(*p.job), Tail: &mtmpb.BulkTail{Crc32C: call.sum}})
		default:
			call.stall.Stop()
			err = s.await(ctx, p)
		}
	}
	return err
}

// await waits for progress beyond p.
func (s *aheadSend) await(ctx context.Context, p progress) error {
	limit := s.l.cfg.Ahead.Idle
	if p.complete {
		limit = min(limit, aheadMessage)
	}
	idle := time.NewTimer(limit)
	defer idle.Stop()
	select {
	case <-s.wake:
		return nil
	case <-idle.C:
		return errAheadIdle
	case <-ctx.Done():
		return ctx.Err()
	}
}

// aheadCall is one call, and how much of the file it has sent.
type aheadCall struct {
	rpc   grpc.ClientStreamingClient[mtmpb.AheadChunk, mtmpb.BulkAck]
	stall *time.Timer
	file  io.Reader
	buf   []byte
	sent  int64
	sum   uint32
}

func (c *aheadCall) send(chunk *mtmpb.AheadChunk) error {
	c.stall.Reset(bulkStall)
	return c.rpc.Send(chunk)
}

func (c *aheadCall) sendData(n int64) error {
	if c.buf == nil {
		c.buf = make([]byte, bulkChunk)
	}
	data := c.buf[:n]
	if got, err := io.ReadFull(c.file, data); err != nil {
		return fmt.Errorf("spill file, after %d bytes: %s", c.sent+int64(got), err.Error()) // not wrapped: io.EOF means a refusal
	}
	c.sent, c.sum = c.sent+n, crc32.Update(c.sum, castagnoli, data)
	return c.send(&mtmpb.AheadChunk{Data: data})
}
