package scrub

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"google.golang.org/protobuf/proto"

	"mtm/admin"
	"mtm/admin/verify"
	"mtm/coordinator"
	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/proto/mtmpb"
	"mtm/sql/schema"
)

const (
	turnTime    = time.Second // after which a turn begins no further step
	turnLimit   = time.Hour   // for a step that confirms a fault in a large table
	maxFailures = 3           // of one step; then its object is skipped
	maxSkipped  = 20          // objects that are named
)

// turn is some steps in one database, over one session with each node.
type turn struct {
	*Scrubber
	status   *coordinator.Status
	progress *mtmpb.ScrubProgress
	database schema.Database
	nodes    verify.Voters
	peers    map[mtm.NodeID]*admin.Conn
}

// takeTurn goes on with the pass, or begins one, and tells all nodes how far it has come.
func (s *Scrubber) takeTurn(ctx context.Context, status *coordinator.Status) error {
	ctx, cancel := context.WithTimeout(ctx, turnLimit)
	defer cancel()
	ctx, stop := admin.While(ctx, func() error {
		if s.state().GetOrders().GetPaused() || !s.isStillIn(status) {
			return context.Canceled
		}
		return nil
	})
	defer stop()
	p := proto.CloneOf(s.state().GetProgress())
	if !p.GetRunning() {
		p.Running, p.Began, p.Database, p.Cursor, p.Done, p.Skipped = true, time.Now().Unix(), uint64(mtm.HomeDatabase), nil, 0, nil
	}
	p.Starts = s.state().GetOrders().GetStarts()
	others, err := s.cfg.Databases.List(ctx)
	if err != nil {
		return err
	}
	all := append([]schema.Database{{ID: mtm.HomeDatabase}}, others...)
	slices.SortFunc(all, func(a, b schema.Database) int { return cmp.Compare(a.ID, b.ID) })
	at := slices.IndexFunc(all, func(d schema.Database) bool { return uint64(d.ID) >= p.GetDatabase() })
	if at >= 0 {
		if id := uint64(all[at].ID); id != p.GetDatabase() {
			p.Database, p.Cursor, p.Failures = id, nil, 0
		}
		nodes := verify.Voters{IDs: status.Generation.Members.IDs(), Configured: status.Generation.Configured}
		t := &turn{Scrubber: s, status: status, progress: p, database: all[at], nodes: nodes, peers: map[mtm.NodeID]*admin.Conn{}}
		err = t.run(ctx, func(done float64) { p.Done = (float64(at) + done) / float64(len(all)) })
	}
	if at < 0 || p.GetDatabase() > uint64(all[len(all)-1].ID) {
		p.Running, p.Ended, p.LastSkipped, p.Skipped = false, time.Now().Unix(), p.GetSkipped(), nil
	}
	return errors.Join(err, s.publish(context.WithoutCancel(ctx), status, p))
}

// run takes steps for turnTime. It tells the share of the database that is done after each.
func (t *turn) run(ctx context.Context, tell func(done float64)) error {
	var names []string
	var conns []*pgx.Conn
	for _, id := range t.nodes.IDs {
		if id != t.cfg.NodeID {
			peer, err := t.cfg.Dial(id)
			if err != nil {
				return err
			}
			defer func() { _ = peer.Close() }()
			t.peers[id] = peer
		}
		conn, wait, err := t.connect(ctx, id)
		if err != nil {
			if t.isStillIn(t.status) && t.givesUp(t.name("anything"), err) {
				t.endDatabase()
			}
			return fmt.Errorf("node %d: %w", id, err)
		}
		defer wait()
		defer localpg.CloseNow(conn)
		names, conns = append(names, strconv.Itoa(int(id))), append(conns, conn)
	}
	stepper, err := verify.NewStepper(ctx, names, conns, t.align)
	if err != nil {
		return err
	}
	stored := t.progress.GetCursor()
	c := verify.Cursor{
		Stage: verify.Stage(stored.GetStage()), Object: stored.GetObject(), After: stored.GetAfter(), Offset: stored.GetOffset(), Size: stored.GetSize(),
		Least: time.Duration(stored.GetLeastNanos()), Round: stored.GetRound(), Reported: stored.GetReported(), Open: stored.GetOpen(), Sums: stored.GetSums(),
	}
	for began := time.Now(); err == nil && c.Stage < verify.Finished && time.Since(began) < turnTime; {
		if err = t.step(ctx, stepper, &c); err == nil {
			tell(stepper.Done(c))
		}
	}
	t.progress.Cursor = &mtmpb.ScrubCursor{
		Stage: uint32(c.Stage), Object: c.Object, After: c.After, Offset: c.Offset, Size: c.Size, LeastNanos: int64(c.Least),
		Round: c.Round, Reported: c.Reported, Open: c.Open, Sums: c.Sums,
	}
	if c.Stage >= verify.Finished {
		t.endDatabase()
	}
	return err
}

func (t *turn) endDatabase() {
	t.progress.Database, t.progress.Cursor = t.progress.GetDatabase()+1, nil
}

// givesUp counts a failure at the cursor, unless a pause or a lag explains it. It reports whether to skip what has failed. A failure counts
// although a node has left: a garbled row can crash PostgreSQL at each attempt.
func (t *turn) givesUp(what string, err error) bool {
	p := t.progress
	if errors.Is(err, errNotAligned) || t.state().GetOrders().GetPaused() {
		return false
	}
	if p.Failures++; p.GetFailures() < maxFailures {
		return false
	}
	p.Failures = 0
	t.skip(what)
	t.cfg.Log.Warn("the scrub skips what it cannot compare", "what", what, "error", err)
	return true
}

// skip notes something for which the pass cannot vouch.
func (t *turn) skip(what string) {
	if p := t.progress; len(p.GetSkipped()) < maxSkipped {
		p.Skipped = append(p.Skipped, what)
	}
}

// step moves the cursor only when the incidents of the step are recorded, or when the step has failed too often.
func (t *turn) step(ctx context.Context, stepper *verify.Stepper, c *verify.Cursor) error {
	p, next := t.progress, *c
	result, err := stepper.Step(ctx, &next)
	switch {
	case err == nil && !t.isStillIn(t.status):
		return errors.New("a node has left")
	case errors.Is(err, verify.ErrListing):
		if t.givesUp(t.name("all tables or all indexes"), err) {
			*c = verify.Cursor{Stage: c.Stage + 1}
		}
		return err
	case err != nil:
		if *c = next; t.givesUp(t.name(c.String()), err) {
			c.Skip()
		}
		return fmt.Errorf("%s: %w", t.name(next.String()), err)
	}
	for _, d := range t.drifts(result) {
		if err := t.report(ctx, d); err != nil {
			return err
		}
	}
	for _, f := range result.Findings {
		if f.Alike && !f.Warning {
			t.skip(t.name(f.Name) + ", which has the same fault on all nodes")
		} else if f.Kind == verify.BlankPages {
			t.skip(t.name(f.Name) + ", which has blank pages on " + nodeList(t.nodes.Faulty(f)))
		}
	}
	*c, p.Failures = next, 0
	return nil
}

// name adds the database to the name of an object outside the home.
func (t *turn) name(object string) string { return object + verify.InDatabase(t.database.Name) }

var errNotAligned = errors.New("the nodes have not reached the same commits")

// align asks each node for its position, and then has each wait for all of those.
func (t *turn) align(ctx context.Context) error {
	var positions []*mtmpb.CommitPosition
	for range 2 {
		ask := &mtmpb.ScrubPositions{Positions: positions}
		for _, id := range t.nodes.IDs {
			var own *mtmpb.CommitPosition
			var err error
			if peer := t.peers[id]; peer != nil {
				limited, cancel := context.WithTimeout(ctx, 2*alignLimit)
				own, err = peer.Scrub().AlignScrub(limited, ask)
				cancel()
			} else {
				own, err = t.catchUp(ctx, ask)
			}
			if err != nil {
				return fmt.Errorf("%w: node %d: %w", errNotAligned, id, err)
			}
			positions = append(positions, own)
		}
	}
	return nil
}

// report records the incident on each node that it is about.
func (t *turn) report(ctx context.Context, d drift) error {
	ctx, cancel := context.WithTimeout(ctx, exchangeLimit)
	defer cancel()
	incident := &mtmpb.Drift{What: d.what, Repair: verify.RunRepair, Damaged: d.damaged, Database: new(uint64(t.database.ID))}
	if d.table != "" {
		incident.Table = &mtmpb.SuspectTable{Database: uint64(t.database.ID), DatabaseName: t.database.Name, Table: d.table, Damaged: d.damaged}
	}
	for _, id := range d.on.IDs() {
		if peer := t.peers[id]; peer == nil {
			t.cfg.Incident(incident)
		} else if _, err := peer.Scrub().ReportDrift(ctx, incident); err != nil {
			return fmt.Errorf("record an incident on node %d: %w", id, err)
		}
	}
	return nil
}
