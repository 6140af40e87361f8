package membership

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"golang.org/x/sync/errgroup"

	"mtm/admin"
	"mtm/daemon/fault"
	"mtm/daemon/localpg"
	"mtm/daemon/store"
	"mtm/dmq"
	"mtm/internal/mtm"
	"mtm/internal/process/logkey"
	"mtm/internal/text/anybytes"
	"mtm/logrep/initcopy"
	"mtm/logrep/slots"
	"mtm/sql/schema"
)

// This file makes a node of a waiting daemon by copying one of a cluster that goes on meanwhile: what mtmctl add-node asks for.
// Until the cluster state is saved everything is undone, by an error, by the end of who asked, or at the next start after a crash.

// AddRequest is what add is told.
type AddRequest struct {
	Cluster  string       `json:"cluster"`
	NodeID   mtm.NodeID   `json:"node_id"`
	Conninfo string       `json:"conninfo"`
	Donors   []store.Node `json:"donors"` // tried in turn
	Jobs     int          `json:"jobs"`   // tables that are copied at once; 0: 4
	Former   bool         `json:"former"` // the server has been this node
}

// AddProgress is what add tells, again and again.
type AddProgress struct {
	Phase string `json:"phase"` // schema, rows, indexes, joining, retry
	Donor int    `json:"donor"`
	Bytes int64  `json:"bytes"` // of rows that are here
	Total int64  `json:"total"` // about; sizes on disk, so the two need not meet
	Parts int    `json:"parts"` // of tables that are here
	All   int    `json:"all"`
	Note  string `json:"note,omitempty"`

	Database string `json:"database,omitempty"` // that the rest is about; empty: the home
}

const (
	addJobs     = 4
	addTries    = 3
	addMaxJobs  = 32
	addTellEach = 250 * time.Millisecond

	joinCallWait = 5 * time.Second
)

// AddSelf copies a donor and makes this a node, which serves after startMember.
func (mgr *Manager) AddSelf(ctx context.Context, req AddRequest, tell func(AddProgress) error) error {
	if !mgr.adding.TryLock() {
		return admin.ErrAdding
	}
	defer mgr.adding.Unlock()
	release, err := mgr.cfg.Rehearser.exclude(ctx)
	if err != nil {
		return err
	}
	defer release()
	if err := mgr.checkIdentity(JoinRequest{Cluster: req.Cluster, NodeID: req.NodeID}); err != nil {
		return err
	}
	if len(req.Donors) == 0 {
		return errors.New("no donor node was specified")
	}
	old, err := mgr.loadAdding() // of an earlier life
	if err != nil {
		return err
	}
	if old != nil {
		if old.Copy != "" {
			mgr.cfg.Log.Info("resuming the copy of an earlier attempt", logkey.Node, old.Donor.ID)
			if err = mgr.goOn(ctx, req, tell, errors.New("it was interrupted")); err == nil {
				return nil
			}
			mgr.cfg.Log.Warn("could not resume the copy: its snapshot is lost", logkey.Error, err)
		}
		if old, err = mgr.leftOver(ctx, true); err != nil {
			return err
		}
	}
	for try := 0; ; try++ {
		donor := req.Donors[try%len(req.Donors)]
		err := mgr.copyFrom(ctx, req, donor, old, old != nil, tell)
		if resumable(err) {
			err = mgr.goOn(ctx, req, tell, err)
		}
		if err == nil {
			return nil
		}
		err = fmt.Errorf("copy node %d: %w", donor.ID, err)
		last := ctx.Err() != nil || try+1 >= max(addTries, len(req.Donors))
		keep := !last && !errors.Is(err, initcopy.ErrOtherSchema) && (old == nil || resumable(err))
		var left error
		if old, left = mgr.leftOver(ctx, keep); left != nil {
			return fmt.Errorf("%w\nand it could not be undone: %w (restart mtmd, which tries again)", err, left)
		}
		if last {
			return err
		}
		mgr.cfg.Log.Warn("restarting the copy", logkey.Error, err, "keeps_tables", old != nil)
		if err := tell(AddProgress{Phase: "retry", Donor: int(donor.ID), Note: err.Error()}); err != nil {
			return err
		}
	}
}

// leftOver is what another copy can go on with, if that is to be kept; nil: all is undone.
func (mgr *Manager) leftOver(ctx context.Context, keep bool) (*addState, error) {
	s, err := mgr.loadAdding()
	if err != nil || s == nil || keep && s.Copy != "" {
		return s, err
	}
	return nil, mgr.undoAdd(context.WithoutCancel(ctx))
}

// goOn tries to go on with a copy that was interrupted by why, with the donor's same snapshot, for as long as that is kept.
func (mgr *Manager) goOn(ctx context.Context, req AddRequest, tell func(AddProgress) error, why error) error {
	grace := copyGrace
	if len(req.Donors) > 1 { // another donor can go on with the tables that are here
		grace /= 2
	}
	for until := time.Now().Add(grace); time.Now().Before(until); {
		state, err := mgr.loadAdding()
		if err != nil || state == nil || state.Copy == "" {
			return errors.Join(why, err)
		}
		if err := tell(AddProgress{Phase: "retry", Donor: int(state.Donor.ID), Note: "resuming after: " + why.Error()}); err != nil {
			return err
		}
		began := time.Now()
		if why = mgr.copyFrom(ctx, req, state.Donor, state, false, tell); why == nil || !resumable(why) || ctx.Err() != nil {
			return why
		}
		if time.Since(began) > grace { // it went on for a while
			until = time.Now().Add(grace)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(copyPause):
		}
	}
	return why
}

// resumable: the donor, or this node's PostgreSQL, was out of reach, and may be back in a moment.
func resumable(err error) bool {
	if err == nil {
		return false
	}
	var pg *pgconn.PgError
	if errors.As(err, &pg) {
		return strings.HasPrefix(pg.Code, "57P0") || strings.HasPrefix(pg.Code, "08")
	}
	var connecting *pgconn.ConnectError
	return errors.Is(err, admin.ErrNotReachable) || errors.As(err, &connecting) || errors.Is(err, io.ErrUnexpectedEOF)
}

// adder is one attempt.
type adder struct {
	mgr    *Manager
	req    AddRequest
	from   store.Node
	state  addState
	resume bool // the same snapshot
	again  bool // another one, and the tables that are here
	donor  watcher
	target *initcopy.Target
	start  copyStart
	tell   func(AddProgress) error

	database mtm.DatabaseID  // that target, and what start describes, are of
	omitted  map[string]bool // by pieceKey: pieces for which a rehearsal has no room

	mu    sync.Mutex
	said  AddProgress
	when  time.Time
	bytes atomic.Int64
}

// copyFrom copies a donor. old is what is left of the copy to go on with; nil: a new one. again: its snapshot is lost.
func (mgr *Manager) copyFrom(ctx context.Context, req AddRequest, from store.Node, old *addState, again bool, tell func(AddProgress) error) error {
	addr := mgr.PeerAddress(from)
	conn, err := admin.Dial(addr, int(from.ID), mgr.cfg.Certs)
	if err != nil {
		return err
	}
	defer conn.Close() //nolint:errcheck // nothing is lost
	if err := admitDonor(ctx, conn); err != nil {
		return err
	}
	a := &adder{mgr: mgr, req: req, from: from, donor: conn, tell: tell, said: AddProgress{Donor: int(from.ID)}}
	if old != nil {
		a.state, a.resume, a.again = *old, !again, again
	}
	if a.target, err = initcopy.NewTarget(ctx, mgr.cfg.Postgres); err != nil {
		return err
	}
	if err := mgr.saveAdding(&a.state); err != nil {
		return err
	}
	ask := CopyRequest{NodeID: mgr.cfg.NodeID, previousFlags: allPreviousFlags, Deals: true}
	if a.resume {
		ask.Copy = a.state.Copy
	}
	if err := a.fill(ctx, ask, a.load); err != nil {
		if ctx.Err() != nil || !resumable(err) {
			a.release(ctx, conn)
		}
		return err
	}
	a.release(ctx, conn)
	return a.become(ctx)
}

// release has the donor keep the snapshot no longer. If that does not hear of it, it will not keep it for long.
func (a *adder) release(ctx context.Context, donor *admin.Conn) {
	if a.start.Copy == "" {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), joinCallWait)
	defer cancel()
	if err := donor.Call(ctx, "copy_end", CopyRequest{NodeID: a.mgr.cfg.NodeID, Copy: a.start.Copy}, nil); err != nil {
		a.mgr.cfg.Log.Debug("could not end the copy on the donor", logkey.Error, err)
	}
}

// fill runs load while the donor keeps the snapshot that req asks for.
func (a *adder) fill(ctx context.Context, req CopyRequest, load func(context.Context) error) error {
	g, ctx := errgroup.WithContext(ctx)
	ctx, done := context.WithCancel(ctx)
	defer done()
	started := make(chan struct{})
	errDone := errors.New("done")
	g.Go(func() error {
		err := a.donor.Watch(ctx, "copy", req, func(text []byte) error {
			if a.start.Copy != "" {
				return nil
			}
			if err := anybytes.Unmarshal(text, &a.start); err != nil {
				return err
			}
			close(started)
			return nil
		})
		if err == nil {
			err = errors.New("the donor has ended the copy")
		}
		return err
	})
	g.Go(func() error {
		select {
		case <-started:
		case <-ctx.Done():
			return ctx.Err()
		}
		if err := load(ctx); err != nil {
			return err
		}
		return errDone // ends the other one
	})
	if err := g.Wait(); !errors.Is(err, errDone) {
		return err
	}
	return nil
}

// load is all that needs the donor.
func (a *adder) load(ctx context.Context) error {
	if !a.resume {
		if err := a.prepare(ctx); err != nil {
			return err
		}
	}
	return a.loadDefined(ctx, func() error {
		if err := a.loadOthers(ctx); err != nil {
			return err
		}
		a.state.Copy = "" // what follows is done at once, or undone
		return a.mgr.saveAdding(&a.state)
	})
}

// loadDefined completes a database that has its tables. afterRows runs when they are filled.
func (a *adder) loadDefined(ctx context.Context, afterRows func() error) error {
	t := a.target
	late, err := t.LateViews(ctx, &a.start.What)
	if err != nil {
		return err
	}
	what := a.start.What
	if err := t.Views(ctx, what, true); err != nil {
		return err
	}
	if err := a.rows(ctx); err != nil {
		return err
	}
	if err := afterRows(); err != nil {
		return err
	}
	post, err := t.Unmark(ctx)
	if err != nil {
		return err
	}
	release := t.HoldEventTriggers()
	steps := []func() error{
		func() error { return t.Views(ctx, what, false) },
		func() error { return a.say(AddProgress{Phase: "indexes"}) },
		func() error { return t.SchemaOf(ctx, what, post) },
		func() error { return a.lateViews(ctx, late) },
		func() error { return t.Complete(ctx, what, a.usedBefore()) },
		func() error {
			if notes := t.Notes(); len(a.omitted) == 0 { // else rows may seem to be missing
				return a.warn(notes...)
			}
			return nil
		},
		func() error { return a.advanceSequences(ctx) },
		func() error { return a.install(ctx) },
		func() error { return release(ctx) },
	}
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// prepare is what comes before the rows.
func (a *adder) prepare(ctx context.Context) error {
	if err := a.checkOthers(ctx); err != nil {
		return err
	}
	t, what := a.target, a.start.What
	pre, post, err := a.sections(ctx)
	if err != nil {
		return err
	}
	began := func() error {
		a.state.Copy, a.state.Donor = a.start.Copy, a.from
		return a.mgr.saveAdding(&a.state)
	}
	if a.again {
		if err := t.Again(ctx, what, pre, post); err != nil {
			return err
		}
		return began()
	}
	steps := []func() error{
		func() error { return t.Create(ctx, what) },
		func() error {
			return t.Roles(ctx, what, func(roles []string) error {
				a.state.Roles = roles
				return a.mgr.saveAdding(&a.state)
			})
		},
		func() error { return a.define(ctx, pre, post) },
		began,
	}
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// sections gets both parts of the schema.
func (a *adder) sections(ctx context.Context) (pre, post string, err error) {
	if err = a.say(AddProgress{Phase: "schema"}); err == nil {
		post, err = a.schema(ctx, initcopy.PostData)
	}
	if err == nil {
		pre, err = a.schema(ctx, initcopy.PreData)
	}
	return pre, post, err
}

// define makes the tables of an empty database.
func (a *adder) define(ctx context.Context, pre, post string) error {
	t, what := a.target, a.start.What
	if err := t.Inside(ctx, func(conn *pgx.Conn) error { return schema.PrepareCopy(ctx, conn) }); err != nil {
		return err
	}
	for _, x := range what.Indexes {
		if x.Doubtful {
			note := fmt.Sprintf("index %s may need other settings than its table's owner has. Afterwards, run this with the application's: REINDEX INDEX CONCURRENTLY %[1]s", x.Name)
			if err := a.warn(note); err != nil {
				return err
			}
		}
	}
	if err := t.SchemaOf(ctx, what, pre); err != nil {
		return err
	}
	return t.Mark(ctx, what, pre, post)
}

// warn tells the log and the operator about indexes and constraints.
func (a *adder) warn(notes ...string) error {
	for _, note := range notes {
		a.mgr.cfg.Log.Warn("an index or a constraint of the copy needs attention", "hint", note)
		if err := a.tell(AddProgress{Phase: a.said.Phase, Donor: a.said.Donor, Database: a.said.Database, Note: note}); err != nil {
			return err
		}
	}
	return nil
}

func (a *adder) schema(ctx context.Context, s initcopy.Section) (string, error) {
	var script strings.Builder
	err := copyStream(ctx, a.donor, "copy_schema", CopyRequest{NodeID: a.mgr.cfg.NodeID, Copy: a.start.Copy, Database: a.database, Section: s}, func(r io.Reader) error {
		_, err := io.Copy(&script, r)
		return err
	})
	return script.String(), err
}

// rows copies the tables, several at once, the largest first.
func (a *adder) rows(ctx context.Context) error {
	if err := a.say(AddProgress{Phase: "rows"}); err != nil {
		return err
	}
	jobs := min(a.req.Jobs, addMaxJobs)
	if jobs <= 0 {
		jobs = addJobs
	}
	if err := a.renew(ctx, jobs); err != nil {
		return err
	}
	done, err := a.target.Done(ctx)
	if err != nil {
		return err
	}
	if err := a.say(AddProgress{Phase: "rows", Parts: len(done)}); err != nil {
		return err
	}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(jobs)
	for n, p := range a.start.What.Pieces {
		if done[n] || a.omitted[pieceKey(p)] {
			a.bytes.Add(p.Bytes)
			continue
		}
		if p.Filled {
			if err := a.piece(ctx, n, p); err != nil { // few and small; the first empties the table
				return errors.Join(err, g.Wait())
			}
			continue
		}
		g.Go(func() error { return a.piece(ctx, n, p) })
	}
	return g.Wait()
}

// lateViews fills materialized views that came behind the rows.
func (a *adder) lateViews(ctx context.Context, late []initcopy.Piece) error {
	for _, p := range late {
		err := copyStream(ctx, a.donor, "copy_rows", a.about(p), func(r io.Reader) error { return a.target.FillLate(ctx, p, r) })
		if err != nil {
			return err
		}
	}
	return nil
}

// renew brings tables that an earlier snapshot's copy has to what this one shows, several at once.
func (a *adder) renew(ctx context.Context, jobs int) error {
	kept, err := a.target.Kept(ctx)
	if err != nil || len(kept) == 0 {
		return err
	}
	var stay atomic.Int64
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(jobs)
	for n, p := range a.start.What.Pieces {
		if !p.First || !slices.Contains(kept, p.Table) {
			continue
		}
		g.Go(func() error {
			return copyStream(ctx, a.donor, "copy_digest", a.about(p), func(theirs io.Reader) error {
				same, err := a.target.Renew(ctx, n, a.start.What.Pieces[n:n+p.Of], theirs, func(some initcopy.Piece, use func(io.Reader) error) error {
					return copyStream(ctx, a.donor, "copy_rows", a.about(some), use)
				})
				if same {
					stay.Add(1)
				}
				return err
			})
		})
	}
	err = g.Wait()
	a.mgr.cfg.Log.Info("kept tables from the earlier copy", "tables", stay.Load(), "of", len(kept))
	return err
}

func (a *adder) about(p initcopy.Piece) CopyRequest {
	return CopyRequest{NodeID: a.mgr.cfg.NodeID, Copy: a.start.Copy, Database: a.database, Piece: p}
}

func (a *adder) piece(ctx context.Context, n int, p initcopy.Piece) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	err := copyStream(ctx, a.donor, "copy_rows", a.about(p), func(r io.Reader) error {
		return a.target.Rows(ctx, n, p, &counter{r: r, a: a})
	})
	if err != nil {
		return err
	}
	fault.Point("add-rows")
	return a.say(AddProgress{Phase: "rows", Parts: 1})
}

// counter counts what is read.
type counter struct {
	r io.Reader
	a *adder
}

func (c *counter) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	c.a.bytes.Add(int64(n))
	if e := c.a.say(AddProgress{Phase: "rows"}); e != nil {
		return n, e
	}
	return n, err
}

// say tells how far the copy is; not too often, unless there is a new phase. Parts is added.
func (a *adder) say(p AddProgress) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	p.Donor, p.Total, p.All = a.said.Donor, a.start.What.Bytes, len(a.start.What.Pieces)
	p.Parts += a.said.Parts
	p.Database = a.said.Database
	p.Bytes = a.bytes.Load()
	fresh := p.Phase != a.said.Phase
	a.said = p
	if !fresh && time.Since(a.when) < addTellEach {
		return nil
	}
	a.when = time.Now()
	return a.tell(p)
}

// usedBefore: an earlier node had this node's number.
func (a *adder) usedBefore() bool {
	return slices.ContainsFunc(a.start.Have, func(h mtm.OriginHave) bool { return h.Origin == a.mgr.cfg.NodeID })
}

// install makes the filled database one of this node.
func (a *adder) install(ctx context.Context) error {
	params := schema.Params{NodeID: a.mgr.cfg.NodeID, Cluster: a.mgr.cfg.Cluster}
	for _, n := range a.nodes() {
		if !n.Gone() {
			params.Nodes = append(params.Nodes, schema.Node{ID: n.ID, ConnInfo: n.Conninfo})
		}
	}
	var plain []string
	err := a.target.Inside(ctx, func(conn *pgx.Conn) (err error) {
		if plain, err = schema.InstallCopy(ctx, conn, params, a.start.Adaptations); err != nil {
			return err
		}
		return a.listOthers(ctx, conn)
	})
	if err != nil {
		return err
	}
	return a.target.SetSequences(ctx, a.start.What, plain)
}

// nodes are those that the donor knows, this one among them.
func (a *adder) nodes() []store.Node {
	nodes := a.start.Nodes
	if !slices.ContainsFunc(nodes, func(n store.Node) bool { return n.ID == a.mgr.cfg.NodeID }) {
		nodes = append(slices.Clone(nodes), store.Node{ID: a.mgr.cfg.NodeID, Peer: a.mgr.cfg.PeerAdvertise, Conninfo: a.req.Conninfo, Since: a.start.Generation.Num})
	}
	return nodes
}

// become puts the copy in its place, and makes this a node for good.
func (a *adder) become(ctx context.Context) error {
	if err := a.say(AddProgress{Phase: "joining"}); err != nil {
		return err
	}
	mgr := a.mgr
	fault.Point("add-copied")
	if err := a.target.Swap(ctx); err != nil {
		return err
	}
	facts, err := localpg.ReadFacts(ctx, mgr.cfg.Connect)
	if err != nil {
		return err
	}
	if _, err := slots.CreateSlot(ctx, mgr.cfg.Logrep()); err != nil {
		return err
	}
	fault.Point("add-swapped")
	// The lives of an earlier node of this number had others.
	if err := mgr.cfg.Store.ResetIncarnation(); err != nil {
		return err
	}
	if err := mgr.cfg.Store.SavePostgresMark(nil); err != nil { // of an earlier node, in the same data directory
		return err
	}
	state := &store.Cluster{
		Name: mgr.cfg.Cluster, NodeID: mgr.cfg.NodeID, Nodes: a.nodes(), SystemIdentifier: facts.SystemID, Member: dmq.NewMarkID(a.start.Generation.Num),
		Seed: &store.Seed{Generation: a.start.Generation, Have: a.start.Have},
	}
	strangers, err := a.target.AlignRoles(ctx, a.start.What) // last: it cannot be undone
	if err == nil && a.req.Former {                          // the cluster may have dropped them while the node was away
		err = a.target.LockOut(ctx, strangers)
	}
	if err != nil {
		return fmt.Errorf("synchronize roles with node %d: %w", a.from.ID, err)
	}
	if strangers, err = mgr.closeCopyPort(ctx, strangers); err != nil {
		return err
	}
	if len(strangers) > 0 {
		mgr.cfg.Log.Warn("keeping roles that do not exist on the other nodes", "roles", strangers)
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := mgr.cfg.Store.SaveCluster(state); err != nil {
		return err
	}
	fault.Point("add-saved")
	if err := mgr.endAdd(context.WithoutCancel(ctx)); err != nil { // tidyMember does it: this is a node now
		mgr.cfg.Log.Info("could not remove the data replaced by the copy yet", logkey.Error, err)
	}
	return nil
}
