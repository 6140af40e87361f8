package membership

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"mtm/admin"
	"mtm/daemon/fault"
	"mtm/daemon/store"
	"mtm/internal/mtm"
	"mtm/internal/process/logkey"
	"mtm/internal/text/anybytes"
	"mtm/logrep/initcopy"
	"mtm/sql/schema"
)

// This file is the donor's side of a copy: a node that is to be added reads this one's database, by one snapshot.

// CopyRequest is what the new node asks for.
type CopyRequest struct {
	NodeID  mtm.NodeID       `json:"node_id"`
	Copy    string           `json:"copy"`    // which copy; of method copy: one to go on with, empty: a new one
	Section initcopy.Section `json:"section"` // of copy_schema
	Piece   initcopy.Piece   `json:"piece"`   // of copy_rows, copy_digest

	Deals    bool           `json:"deals"`              // of copy: the new node takes deals of sequences
	Only     string         `json:"only,omitempty"`     // of copy: the name of a database that is being added, and is all that is wanted
	Database mtm.DatabaseID `json:"database,omitempty"` // of Only, Section and Piece

	Rehearsal bool `json:"rehearsal,omitempty"` // of copy: it may be for a guest, ends no other copy, and is not resumed

	previousFlags
}

// copyStart is what the new node is told first.
type copyStart struct {
	Copy        string               `json:"copy"` // names it
	What        initcopy.Description `json:"what"`
	Adaptations schema.Adaptations   `json:"adaptations"`
	Generation  mtm.Generation       `json:"generation"`
	Have        []mtm.OriginHave     `json:"have"` // what the snapshot shows
	Nodes       []store.Node         `json:"nodes"`
	Others      []otherStart         `json:"others,omitempty"`
}

const (
	copyTries    = 5
	copyPause    = 300 * time.Millisecond // between two tries
	copyPatience = 30 * time.Second       // for what comes before the rows
)

// heldCopy is a snapshot that is kept for a new node.
type heldCopy struct {
	src   sources
	node  mtm.NodeID
	name  string
	start []byte        // copyStart, as JSON
	done  chan struct{} // closed when it is kept no more
	err   error         // why; for who has seen done
	stop  chan struct{} // closed by end

	mu       sync.Mutex
	stopped  bool
	attached int       // streams
	left     time.Time // when there was one last
}

// copyGrace is how long a snapshot is kept for a new node that has gone: its mtmd may come back, and go on.
const copyGrace = time.Minute

var errCopyEnded = errors.New("this copy has ended")

// Donate keeps a snapshot for a new node until that says that it is done with it (endCopy), or was gone for copyGrace, or until it
// cannot be kept. req.Copy names one that is kept already.
func (mgr *Manager) Donate(ctx context.Context, req CopyRequest, send func([]byte) error) error {
	c, err := mgr.heldCopy(ctx, req)
	if err != nil {
		return err
	}
	c.attach(1)
	defer c.attach(-1)
	if req.Only != "" || req.Rehearsal { // such a copy begins anew, and its sessions would keep the database from being opened again
		defer c.end()
	}
	if err := send(c.start); err != nil {
		return err
	}
	fault.Point("add-donor")
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-c.done:
		return c.err
	}
}

func (c *heldCopy) attach(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.attached += n
	c.left = time.Now()
}

// end has it kept no longer.
func (c *heldCopy) end() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.stopped {
		c.stopped = true
		close(c.stop)
	}
}

func (c *heldCopy) deserted() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.attached == 0 && time.Since(c.left) > copyGrace
}

// heldCopy finds the copy that is asked for, or begins one; an earlier one of the same node then ends.
func (mgr *Manager) heldCopy(ctx context.Context, req CopyRequest) (*heldCopy, error) {
	if req.Copy != "" {
		return mgr.copyOf(req)
	}
	r := mgr.roster.Load()
	if r == nil || !req.Rehearsal && !r.now.Load().Members().Has(req.NodeID) {
		return nil, fmt.Errorf("node %d is not running as a member, or does not know node %d", mgr.cfg.NodeID, req.NodeID)
	}
	mgr.copies.Range(func(_, v any) bool {
		if old := v.(*heldCopy); old.node == req.NodeID && !req.Rehearsal {
			old.end()
		}
		return true
	})
	var src sources
	var start copyStart
	for try := 1; ; try++ {
		var err error
		if src, err = mgr.snapshot(ctx, req, &start); err == nil {
			break
		}
		if try == copyTries || ctx.Err() != nil {
			return nil, err
		}
		mgr.cfg.Log.Info("retrying the snapshot", logkey.Node, req.NodeID, logkey.Error, err)
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(copyPause):
		}
	}
	if !req.Deals {
		if err := mgr.admitPrevious(req); err != nil {
			src.Close()
			return nil, err
		}
	}
	start.Copy, start.Nodes = rand.Text(), r.now.Load().Nodes
	text, err := anybytes.MarshalForPeer(start)
	if err == nil {
		c := &heldCopy{
			src: src, node: req.NodeID, name: start.Copy, start: text, done: make(chan struct{}), stop: make(chan struct{}), left: time.Now(),
		}
		mgr.copies.Store(c.name, c)
		select {
		case mgr.keeping <- c:
			mgr.cfg.Log.Info("a new node is copying this node", logkey.Node, req.NodeID, "bytes", start.What.Bytes)
			return c, nil
		case <-ctx.Done():
			mgr.copies.Delete(c.name)
			err = ctx.Err()
		}
	}
	src.Close()
	return nil, err
}

// keepCopies keeps snapshots until ctx ends.
func (mgr *Manager) keepCopies(ctx context.Context) error {
	var all sync.WaitGroup
	defer all.Wait()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case c := <-mgr.keeping:
			all.Go(func() { mgr.keepCopy(ctx, c) })
		}
	}
}

func (mgr *Manager) keepCopy(ctx context.Context, c *heldCopy) {
	kept, cancel := context.WithCancel(ctx)
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		defer cancel()
		tick := time.NewTicker(time.Second)
		defer tick.Stop()
		for !c.deserted() {
			select {
			case <-kept.Done():
				return
			case <-c.stop:
				return
			case <-tick.C:
			}
		}
	}()
	c.err = c.src.Wait(kept)
	if errors.Is(c.err, context.Canceled) {
		c.err = errCopyEnded
	}
	cancel()
	<-watched
	mgr.copies.Delete(c.name)
	c.src.Close()
	close(c.done)
	mgr.cfg.Log.Info("the copy has ended", logkey.Node, c.node)
}

// EndCopy ends a copy that nobody needs any more.
func (mgr *Manager) EndCopy(req CopyRequest) error {
	c, err := mgr.copyOf(req)
	if err == nil {
		c.end()
	}
	return err
}

// copyOf finds a copy that is kept for who asks.
func (mgr *Manager) copyOf(req CopyRequest) (*heldCopy, error) {
	if v, ok := mgr.copies.Load(req.Copy); ok && v.(*heldCopy).node == req.NodeID {
		return v.(*heldCopy), nil
	}
	return nil, errCopyEnded
}

// GiveSchema sends one section of the schema, and makes sure that it is what the snapshot shows.
func (mgr *Manager) GiveSchema(ctx context.Context, req CopyRequest, send func([]byte) error) error {
	src, err := mgr.sourceOf(req)
	if err != nil {
		return err
	}
	if req.Section != initcopy.PreData && req.Section != initcopy.PostData {
		return fmt.Errorf("there is no section %q", req.Section)
	}
	if err := src.Schema(ctx, req.Section, chunks(send)); err != nil {
		return err
	}
	return src.Unchanged(ctx)
}

// GiveRows sends what give writes of a piece of a table.
func (mgr *Manager) GiveRows(ctx context.Context, req CopyRequest, give func(*initcopy.Source, context.Context, initcopy.Piece, io.Writer) error, send func([]byte) error) error {
	src, err := mgr.sourceOf(req)
	if err != nil {
		return err
	}
	w := &batcher{send: send}
	if err := give(src, ctx, req.Piece, w); err != nil {
		return err
	}
	defer fault.Point("add-gave")
	return w.flush()
}

// chunks is a writer that sends what is written, in parts that fit.
type chunks func([]byte) error

const chunkSize = 256 << 10

func (c chunks) Write(p []byte) (int, error) {
	for sent := 0; sent < len(p); sent += chunkSize {
		if err := c(p[sent:min(sent+chunkSize, len(p))]); err != nil {
			return sent, err
		}
	}
	return len(p), nil
}

// batcher gathers rows, which are written one by one.
type batcher struct {
	send func([]byte) error
	buf  []byte
}

func (b *batcher) Write(p []byte) (int, error) {
	if b.buf = append(b.buf, p...); len(b.buf) < chunkSize {
		return len(p), nil
	}
	return len(p), b.flush()
}

func (b *batcher) flush() error {
	_, err := chunks(b.send).Write(b.buf)
	b.buf = nil // what was sent may still be read
	return err
}

// copyStream reads what one of the methods above sends.
func copyStream(ctx context.Context, from watcher, method string, req CopyRequest, use func(io.Reader) error) error {
	r, w := io.Pipe()
	g, ctx := errgroup.WithContext(ctx)
	var broken error // it, and not what PostgreSQL says of a COPY that was cut short
	g.Go(func() error {
		err := from.Watch(ctx, method, req, func(p []byte) error {
			_, err := w.Write(p)
			return err
		})
		if errors.Is(err, admin.ErrNotReachable) {
			broken = err
		}
		w.CloseWithError(err) //nolint:errcheck // gives none
		return err
	})
	g.Go(func() error {
		err := use(r)
		r.CloseWithError(errors.Join(err, io.ErrClosedPipe)) //nolint:errcheck // gives none
		return err
	})
	err := g.Wait()
	if broken != nil {
		return broken
	}
	return err
}

// watcher calls a method that answers with many parts (admin.Conn).
type watcher interface {
	Watch(ctx context.Context, method string, in any, each func([]byte) error) error
}
