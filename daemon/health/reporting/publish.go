package reporting

import (
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/admin/overview"
	"mtm/coordinator"
	"mtm/daemon/engine"
	"mtm/daemon/localpg"
	"mtm/daemon/store"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/logkey"
	"mtm/internal/process/retry"
	"mtm/logrep"
	"mtm/sql/channel"
	"mtm/sql/schema"
)

var taskPublish = retry.Task{Failure: "could not publish the status to PostgreSQL", Hint: retry.SeePostgres}

// progressEvery is how often at most a recovery's progress is published.
const progressEvery = 250 * time.Millisecond

// maxInDoubt is how many transactions in doubt are shown at most.
const maxInDoubt = 1000

// Publisher keeps mtm.status() and mtm.nodes() true: it holds the session that says that the daemon lives.
type Publisher struct {
	// Also, if set before Run, is another task's query, which runs in the session every second.
	Also func(context.Context, *pgx.Conn) error

	rep     *Reporter
	cluster func() *store.Cluster
	answer  channel.AnswerFunc
	news    chan coordinator.Status
	history *statusHistory // nil, unless it is the home's
	connect localpg.ConnectFunc
	asked   chan struct{} // a session has a question
	last    coordinator.Status
	shows   atomic.Pointer[chan struct{}] // closed when this run has published the status

	configured mtm.NodeSet    // as mtm.nodes() shows it; none: not known
	shown      *store.Cluster // likewise
}

// NewPublisher makes the Publisher of a database, which connect opens. cluster gives the current list of nodes.
func (rep *Reporter) NewPublisher(id mtm.DatabaseID, connect localpg.ConnectFunc, cluster func() *store.Cluster, answer channel.AnswerFunc) *Publisher {
	p := &Publisher{rep: rep, cluster: cluster, answer: answer, connect: connect, news: make(chan coordinator.Status, 1), asked: make(chan struct{}, 1)}
	if p.Anew(); id == mtm.HomeDatabase {
		p.history = rep.newStatusHistory()
	}
	return p
}

// Asked has it look for questions. It never blocks.
func (p *Publisher) Asked() {
	select {
	case p.asked <- struct{}{}:
	default:
	}
}

// Anew precedes another Run.
func (p *Publisher) Anew() { p.shows.Store(new(make(chan struct{}))) }

// Shows is closed when the status has been published since Anew.
func (p *Publisher) Shows() <-chan struct{} { return *p.shows.Load() }

// Changed records its events, and leaves s for Run; only the newest counts. It never blocks, and has one caller at a time.
func (p *Publisher) Changed(s coordinator.Status) {
	if p.history != nil {
		p.history.note(s)
	}
	select {
	case <-p.news:
	default:
	}
	p.news <- s
}

// Run publishes until ctx ends; a PostgreSQL that is away is tried again.
func (p *Publisher) Run(ctx context.Context) error {
	shows := *p.shows.Load()
	shown := sync.OnceFunc(func() {
		select {
		case <-shows: // an earlier run that began late has closed it
		default:
			close(shows)
		}
	})
	for {
		err := p.session(ctx, &p.last, shown)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		taskPublish.FailedAs(p.rep.cfg.Log, logrep.Severity(err), logkey.Error, err)
		if err := p.rep.cfg.Revival.Wait(ctx, localpg.Retry); err != nil {
			return err
		}
	}
}

func (p *Publisher) session(ctx context.Context, last *coordinator.Status, shown func()) error {
	conn, err := p.connect(ctx, pgpool.Status)
	if err != nil {
		return err
	}
	defer conn.Close(context.WithoutCancel(ctx))
	if err := schema.Announce(ctx, conn, p.rep.cfg.Version, 5*time.Second); err != nil {
		return err
	}
	select {
	case *last = <-p.news:
	default:
	}
	if last.ID != 0 {
		if err := p.publish(ctx, conn, *last); err != nil {
			return err
		}
	}
	online := &onlineRecorder{rep: p.rep, conn: conn}
	record := func() error {
		if p.history == nil { // one database tells it for the whole server
			return nil
		}
		return online.step(ctx, *last)
	}
	if err := record(); err != nil {
		return err
	}
	shown()
	p.rep.noteServer(conn)
	mirror := &eventMirror{rep: p.rep, conn: conn}
	desk := newQuestions(p.answer, conn)
	defer desk.wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	alive := time.NewTicker(time.Second)
	defer alive.Stop()
	var said time.Time
	late := false // *last is not published yet
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case s := <-p.news:
			progress := *last
			progress.Behind, progress.InDoubt = s.Behind, s.InDoubt
			only := engine.SameStatus(progress, s)
			if *last = s; only && time.Since(said) < progressEvery {
				late = true
				continue
			}
			said, late = time.Now(), false
			if err = record(); err == nil {
				err = p.publish(ctx, conn, s)
			}
		case <-online.due:
			err = record()
		case <-alive.C:
			alive.Reset(retry.Until(time.Second))
			if late || last.ID != 0 && p.shown != p.cluster() { // or a node was moved
				late = false
				err = p.publish(ctx, conn, *last)
			} else {
				err = desk.look(ctx) // also, a PostgreSQL that was restarted forgot us
			}
			if err == nil {
				err = mirror.update(ctx)
			}
			if err == nil && p.Also != nil {
				err = p.Also(ctx, conn)
			}
		case <-p.asked:
			err = desk.look(ctx)
		case a := <-desk.ready:
			err = desk.desk.Answer(ctx, a.request, a.value, a.failure)
		}
		if err != nil {
			return err
		}
	}
}

func (p *Publisher) publish(ctx context.Context, conn *pgx.Conn, s coordinator.Status) error {
	state := schema.State{
		Status: s.Status, Connected: inReach(s), Generation: s.Generation, Online: s.Online, Donor: s.Donor, Behind: s.Behind,
	}
	ahead := p.rep.cfg.Core.Progress(s)
	state.Rows, state.Rate, state.Left = ahead.Rows, ahead.Rate, ahead.Left
	cluster := p.cluster()
	if p.configured != s.Generation.Configured || p.shown != cluster {
		if err := schema.SetNodes(ctx, conn, cluster.ConfiguredNodes(s.Generation)); err != nil {
			return err
		}
		p.configured, p.shown = s.Generation.Configured, cluster
	}
	for _, n := range cluster.Nodes {
		if !s.Generation.Configured.Has(n.ID) {
			continue // dropped
		}
		mode := schema.ReceiverDisabled
		switch {
		case n.ID == s.Donor:
			mode = schema.ReceiverRecovery
		case s.Connected.Has(n.ID) && s.Online.Has(p.rep.cfg.NodeID):
			mode = schema.ReceiverNormal
		}
		state.Peers = append(state.Peers, schema.PeerState{
			ID: n.ID, Enabled: s.Generation.Members.Has(n.ID), Connected: s.Connected.Has(n.ID), Mode: mode,
		})
	}
	for _, t := range s.InDoubt[:min(len(s.InDoubt), maxInDoubt)] {
		state.InDoubt = append(state.InDoubt, schema.InDoubt{GID: t.GID, Began: p.rep.cfg.Core.Began(t.Age), Prepared: t.Prepared, Votes: t.Votes, WaitsFor: t.WaitsFor})
	}
	return schema.Publish(ctx, conn, state)
}

// inReach are the nodes of the cluster with a working link, and this one. Who was dropped, or is being added, has a link, too.
func inReach(s coordinator.Status) mtm.NodeSet {
	return s.Connected.Intersect(s.Generation.Configured.With(s.ID))
}

// Report is the node's status as JSON tells it.
type Report struct {
	NodeID           int           `json:"node_id"`
	Status           string        `json:"status"`
	Connected        []int         `json:"connected"`
	GenNum           uint64        `json:"gen_num"`
	GenMembers       []int         `json:"gen_members"`
	GenMembersOnline []int         `json:"gen_members_online"`
	GenConfigured    []int         `json:"gen_configured"`
	Cluster          string        `json:"cluster"`
	Version          string        `json:"version"`
	Conninfo         string        `json:"conninfo,omitempty"` // where clients find it
	Detail           string        `json:"detail,omitempty"`
	Warnings         []string      `json:"warnings,omitempty"` // what an operator must put right
	InFlight         int           `json:"in_flight"`
	InDoubt          int           `json:"in_doubt"`
	Doubts           []doubtReport `json:"in_doubt_list,omitempty"`
	Paused           bool          `json:"paused,omitempty"`       // elections are on hold here
	CountsOn         []int         `json:"counts_on"`              // the nodes that decide what is undecided here
	Joining          bool          `json:"joining,omitempty"`      // it has its copy, and is no member yet
	Donor            int           `json:"donor,omitempty"`        // whom it recovers from
	Behind           uint64        `json:"bytes_behind,omitempty"` // of the donor's journal
	RowsBehind       uint64        `json:"rows_behind,omitempty"`  // about
	Rate             uint64        `json:"bytes_per_second,omitempty"`
	Left             float64       `json:"seconds_left,omitempty"`

	ClusterLocks bool `json:"cluster_locks"`
	Leader       int  `json:"leader,omitempty"` // serves sessions with mtm.route = leader

	Referee *engine.RefereeReport `json:"referee,omitempty"`

	Drain string `json:"drain,omitempty"` // draining or drained

	PublicErrors bool `json:"public_errors"` // its warnings and events quote no value; see overview.Public
	overview.Details
}

// Report is the status now.
func (rep *Reporter) Report() Report {
	s := rep.cfg.Core.Status()
	r := rep.coreReport(s)
	r.Drain, r.Details, r.PublicErrors = rep.drain(), rep.details(s), true
	if at := slices.IndexFunc(r.Problems, overview.Warning.StopsNode); at >= 0 {
		r.Detail = r.Problems[at].Message // lost links are only its effect
	}
	return r
}

// coreReport is the part of a Report that the state machine's status s gives.
func (rep *Reporter) coreReport(s *coordinator.Status) Report {
	r := Report{NodeID: int(rep.cfg.NodeID), Status: string(mtm.StatusDisabled), Cluster: rep.cfg.Cluster, Version: rep.cfg.Version, Conninfo: rep.cfg.Conninfo}
	if e := rep.cfg.Core.Refusal(); e != nil {
		r.Detail = e.Detail
	}
	if s == nil {
		c, err := rep.cfg.Store.LoadCluster()
		r.Joining = err == nil && c != nil && c.Seed != nil
		return r
	}
	for _, w := range rep.cfg.Warnings() {
		r.Warnings = append(r.Warnings, w.Message)
	}
	r.ClusterLocks, r.Leader = rep.cfg.ClusterLocks(), int(rep.cfg.Leader())
	r.Status, r.Detail = string(s.Status), engine.KeptOut(*s)
	if s.Dropped {
		r.Detail = engine.DroppedDetail
	}
	if missing := s.Generation.Members.Minus(s.Connected); missing != 0 && !s.Dropped {
		r.Detail = fmt.Sprintf("nodes %v are unreachable", missing)
	}
	if s.Truncated && !s.Dropped {
		r.Detail = engine.TruncatedDetail
	}
	if r.Referee = rep.cfg.Core.Referee(); s.Generation.Sole() && s.Generation.Members.Has(rep.cfg.NodeID) {
		r.Detail = aloneDetail
	}
	r.Connected, r.GenMembers, r.GenMembersOnline = store.Numbers(inReach(*s)), store.Numbers(s.Generation.Members), store.Numbers(s.Online)
	r.GenNum, r.GenConfigured = s.Generation.Num, store.Numbers(s.Generation.Configured)
	r.CountsOn, r.Joining, r.Paused = store.Numbers(s.CountsOn), s.Joining, s.Held
	for _, t := range s.InDoubt[:min(len(s.InDoubt), maxInDoubt)] {
		r.Doubts = append(r.Doubts, rep.reportDoubt(t))
	}
	r.InFlight, r.InDoubt, r.Donor, r.Behind = s.InFlight, len(s.InDoubt), int(s.Donor), s.Behind
	ahead := rep.cfg.Core.Progress(*s)
	r.RowsBehind, r.Rate, r.Left = ahead.Rows, ahead.Rate, math.Ceil(ahead.Left.Seconds())
	return r
}

// serves reports whether clients are answered: an isolated node with a lease, as there are in a pause, answers reads.
func (rep *Reporter) serves(r Report) bool {
	if r.Drain != "" || !r.Postgres.Up || takesNoLogin(r.Problems) {
		return false
	}
	return r.Status == string(mtm.StatusOnline) || r.Status == string(mtm.StatusIsolated) && rep.cfg.Core.LeaseHeld()
}

// doubtReport is a transaction in doubt, as mtm.in_doubt shows it.
type doubtReport struct {
	GID      string   `json:"gid"`
	Age      float64  `json:"age_seconds,omitempty"`
	Prepared bool     `json:"prepared"`
	Votes    []int    `json:"votes"`
	WaitsFor []int    `json:"waits_for"`
	Parts    []string `json:"parts,omitempty"` // not in the view
}

func (rep *Reporter) reportDoubt(t coordinator.Doubt) doubtReport {
	r := doubtReport{GID: t.GID.String(), Prepared: t.Prepared, Votes: store.Numbers(t.Votes), WaitsFor: store.Numbers(t.WaitsFor)}
	for _, part := range t.Parts.Of(t.GID) {
		r.Parts = append(r.Parts, part.String())
	}
	if began := rep.cfg.Core.Began(t.Age); began > 0 {
		r.Age = time.Since(time.UnixMicro(int64(began))).Seconds()
	}
	return r
}
