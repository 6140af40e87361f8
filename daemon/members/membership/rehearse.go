package membership

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"mtm/admin"
	"mtm/daemon/fault"
	"mtm/daemon/store"
	"mtm/internal/mtm"
	"mtm/internal/process/durable"
	"mtm/internal/process/retry"
	"mtm/logrep/initcopy"
)

// This file rehearses a copy. Each database of the donor goes, by the code of a real copy, into a scratch database that only superusers can
// enter. The node may serve clients meanwhile. A file in data_dir names what must be removed, before that exists.

const scratchFile = "rehearsal.scratch"

// Rehearser rehearses copies, one at a time. It outlives a daemon, and needs neither a journal nor a cluster.
type Rehearser struct {
	mgr  *Manager
	dir  string
	busy chan struct{} // full during a rehearsal, its removal, or a real copy, which would take a rehearsal's roles for the server's own
}

// NewRehearser uses the node's identity, Postgres, Peers, Certs, CheckReplaceable and Log of cfg.
func NewRehearser(cfg Config, dataDir string) *Rehearser {
	return &Rehearser{mgr: New(cfg), dir: dataDir, busy: make(chan struct{}, 1)}
}

// InviteGuest implements admin.Rehearser.
func (mgr *Manager) InviteGuest(ctx context.Context, guest mtm.NodeID) error {
	r, err := mgr.Roster()
	if err == nil {
		r.peers.Invite(ctx, guest)
	}
	return err
}

// exclude keeps rehearsals away until release is called, and removes what an interrupted one has left. It waits undoWait for one that is ending.
func (r *Rehearser) exclude(ctx context.Context) (release func(), err error) {
	select {
	case r.busy <- struct{}{}:
	case <-time.After(undoWait):
		return nil, errors.New("the node is making or rehearsing a copy: wait for that")
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if err := r.remove(ctx); err != nil {
		<-r.busy
		return nil, err
	}
	return func() { <-r.busy }, nil
}

// Tidy removes what a rehearsal of an earlier process has left. It tries until PostgreSQL lets it, or ctx ends.
func (r *Rehearser) Tidy(ctx context.Context) {
	defer taskRemove.Succeeded(r.mgr.cfg.Log)
	for {
		release, err := r.exclude(ctx)
		if err == nil {
			release()
		}
		if err == nil || ctx.Err() != nil {
			return
		}
		if taskRemove.Failed(r.mgr.cfg.Log, err); retry.Pause(ctx, time.Second) != nil {
			return
		}
	}
}

func (r *Rehearser) remove(ctx context.Context) error {
	path := filepath.Join(r.dir, scratchFile)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	var s initcopy.Scratch
	if err == nil {
		err = json.Unmarshal(text, &s)
	}
	var t *initcopy.Target
	if err == nil {
		t, err = initcopy.NewTarget(ctx, r.mgr.cfg.Postgres)
	}
	if err == nil {
		err = t.Remove(ctx, s)
	}
	if err != nil {
		return fmt.Errorf("remove what %s names: %w", path, err)
	}
	return os.Remove(path)
}

func (r *Rehearser) note(s initcopy.Scratch) error {
	text, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return durable.Replace(filepath.Join(r.dir, scratchFile), text)
}

// Rehearse implements admin.Rehearser.
func (r *Rehearser) Rehearse(ctx context.Context, req admin.RehearseRequest, tell func(admin.AddProgress) error) (gap string, err error) {
	release, err := r.exclude(ctx)
	if err != nil {
		return "", err
	}
	defer release()
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), undoWait)
		defer cancel()
		err = errors.Join(err, r.remove(ctx))
	}()
	mgr := r.mgr
	donor, err := admin.Dial(mgr.PeerAddress(store.Node{ID: req.Donor, Peer: req.Peer}), int(req.Donor), mgr.cfg.Certs)
	if err != nil {
		return "", err
	}
	defer func() { _ = donor.Close() }()
	server, err := initcopy.NewTarget(ctx, mgr.cfg.Postgres)
	if err != nil {
		return "", err
	}
	disks, err := server.Directories(ctx)
	if err != nil {
		return "", err
	}
	scratch := initcopy.Scratch{Database: "mtm_rehearsal_" + strings.ToLower(rand.Text())}
	run := rehearsal{room: measure(disks), locale: req.Locale, note: r.note, scratch: scratch, adder: &adder{
		mgr: mgr, req: AddRequest{Jobs: req.Jobs}, donor: donor, target: server.Into(scratch), said: AddProgress{Donor: int(req.Donor)},
		tell: func(p AddProgress) error {
			return tell(admin.AddProgress{Phase: p.Phase, Bytes: p.Bytes, Total: p.Total, Parts: p.Parts, All: p.All, Note: p.Note, Database: p.Database})
		},
	}}
	mgr.cfg.Log.Info("rehearsing a copy", "donor", req.Donor, "database", scratch.Database)
	err = run.room.guard(ctx, func(ctx context.Context) error {
		return run.fill(ctx, CopyRequest{NodeID: mgr.cfg.NodeID, previousFlags: allPreviousFlags, Deals: true, Rehearsal: true}, run.load)
	})
	switch {
	case errors.Is(err, errNoRoom):
		return "the rehearsal was stopped, because the node's disk was filling up", nil
	case err != nil:
		return "", fmt.Errorf("copy node %d: %w", req.Donor, err)
	case run.left > 0:
		return fmt.Sprintf("the rehearsal left out %s of rows, for lack of disk space", admin.Size(run.left)), nil
	}
	return "", nil
}

// rehearsal is one attempt.
type rehearsal struct {
	*adder
	room    room
	locale  initcopy.Locale
	scratch initcopy.Scratch
	note    func(initcopy.Scratch) error
	left    int64 // bytes of rows that were omitted
}

func (r *rehearsal) load(ctx context.Context) error {
	if err := errors.Join(r.checkOthers(ctx), r.note(r.scratch)); err != nil {
		return err
	}
	if err := r.target.BorrowRoles(ctx, r.start.What, r.scratch, r.note); err != nil {
		return err
	}
	// The donor may list this node as gone. A real copy is introduced first.
	r.start.Nodes = slices.DeleteFunc(r.start.Nodes, func(n store.Node) bool { return n.ID == r.mgr.cfg.NodeID && n.Gone() })
	home := otherStart{ID: mtm.HomeDatabase, Properties: initcopy.Properties{Locale: r.locale}, What: r.start.What, Adaptations: r.start.Adaptations}
	for _, o := range slices.Concat([]otherStart{home}, r.start.Others) { // each replaces the one before
		// Users must stay out: their functions are SECURITY DEFINER meanwhile, and their privileges come last.
		o.Properties.Template, o.Properties.ConnectionLimit, o.What.ConnectionLimit = false, 0, nil
		a := r.other(o, r.target)
		var left int64
		a.omitted, left = omit(o.What.Pieces, r.room.budget())
		r.left += left
		if err := a.loadOther(ctx, o.Properties); err != nil && o.Name != "" {
			return fmt.Errorf("database %q: %w", o.Name, err)
		} else if err != nil {
			return err
		}
		fault.Point("rehearsed")
	}
	return r.target.TryRoles(ctx, r.start.What)
}

// omit chooses the pieces that exceed the budget, and sums their bytes. It keeps the small tables, which index functions are likely to read.
// pieces has the largest tables first.
func omit(pieces []initcopy.Piece, budget int64) (omitted map[string]bool, bytes int64) {
	omitted = map[string]bool{}
	for _, p := range slices.Backward(pieces) {
		if budget -= p.Bytes; budget < 0 {
			omitted[pieceKey(p)], bytes = true, bytes+p.Bytes
		}
	}
	return omitted, bytes
}

func pieceKey(p initcopy.Piece) string { return fmt.Sprint(p.From, " ", p.Table) }
