package adminserver

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	ctl "mtm/admin"
	"mtm/admin/lifecycle"
	"mtm/daemon/store"
	"mtm/internal/mtm"
	"mtm/internal/process/contain"
	"mtm/sql/channel"
)

// This file does what administrators ask for in SQL: mtm.add_node(), mtm.drop_node() and mtm.check_query(). A session begins a job, and follows it by further
// requests; a job that nobody follows is ended.

// jobPatience is how long a job goes on without a request of its session.
const jobPatience = 10 * time.Second

// jobs does one job at a time.
type jobs struct {
	svc  *Service
	todo chan *job
	wait time.Duration // jobPatience

	mu  sync.Mutex
	now *job // the last one
}

// job is what one session has begun.
type job struct {
	pid int32
	do  func(ctx context.Context, tell func(string)) (string, error)

	mu       sync.Mutex
	followed time.Time
	state    channel.JobState
	failure  *mtm.Error // of a job that is done
}

func newJobs(svc *Service) *jobs {
	return &jobs{svc: svc, todo: make(chan *job, 1), wait: jobPatience}
}

// Run does the jobs, until ctx ends.
func (j *jobs) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case one := <-j.todo:
			one.run(ctx, j.wait, j.svc.cfg.Guard)
		}
	}
}

// run does a job for as long as somebody follows it.
func (one *job) run(ctx context.Context, patience time.Duration, guard *contain.Guard) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		tick := time.NewTicker(patience / 10)
		defer tick.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
			}
			one.mu.Lock()
			alone := time.Since(one.followed) > patience
			one.mu.Unlock()
			if alone {
				cancel(errors.New("the requesting session has ended or was cancelled"))
			}
		}
	}()
	var result string
	err := guard.Call("an SQL function's job", func() (err error) {
		result, err = one.do(ctx, func(text string) { one.tell(channel.JobState{Text: text}, nil) })
		return err
	})
	cancel(nil)
	<-ended
	one.tell(channel.JobState{Done: true, Text: result}, failureOf(err))
}

func (one *job) tell(state channel.JobState, failure *mtm.Error) {
	one.mu.Lock()
	defer one.mu.Unlock()
	one.state, one.failure = state, failure
}

// failureOf is the error that a job's session gets, or nil.
func failureOf(err error) *mtm.Error {
	e, is := errors.AsType[*mtm.Error](err)
	if !is && err != nil {
		e = &mtm.Error{Code: "55000", Msg: err.Error()}
	}
	return e
}

func (j *jobs) begin(pid int32, do func(context.Context, func(string)) (string, error)) *mtm.Error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.now != nil {
		j.now.mu.Lock()
		ended := j.now.state.Done
		j.now.mu.Unlock()
		if !ended {
			return &mtm.Error{Code: "55006", Msg: "another session of this node is adding or dropping a node, or comparing a query"}
		}
	}
	one := &job{pid: pid, do: do, followed: time.Now(), state: channel.JobState{Text: "beginning"}}
	select {
	case j.todo <- one:
	default: // nobody does them: the node does not serve
		return &mtm.Error{Code: "55000", Msg: "this node is not part of a running cluster"}
	}
	j.now = one
	return nil
}

// progress lets a session follow its job.
func (j *jobs) progress(pid int32) (channel.JobState, *mtm.Error) {
	j.mu.Lock()
	one := j.now
	j.mu.Unlock()
	if one == nil || one.pid != pid {
		return channel.JobState{}, &mtm.Error{Code: "55000", Msg: "mtmd was restarted during the operation: see mtmctl status for the result"}
	}
	one.mu.Lock()
	defer one.mu.Unlock()
	one.followed = time.Now()
	return one.state, one.failure
}

func (j *jobs) beginDrop(pid int32, id int) *mtm.Error {
	if id < 1 || id > mtm.MaxNodes {
		return &mtm.Error{Code: "22023", Msg: fmt.Sprintf(`node "%d": must be a number from 1 to %d`, id, mtm.MaxNodes)}
	}
	return j.begin(pid, func(ctx context.Context, tell func(string)) (string, error) {
		if mtm.NodeID(id) == j.svc.cfg.NodeID {
			return "", fmt.Errorf("node %d cannot drop itself: use another node", id)
		}
		nodes, done, err := j.svc.adminNodes()
		if err != nil {
			return "", err
		}
		defer done()
		tell(fmt.Sprintf("dropping node %d", id))
		r, err := lifecycle.Drop(ctx, nodes, id)
		if err != nil || len(r.NeededBy) == 0 {
			return "", err
		}
		return fmt.Sprintf("%.200s may have in-doubt transactions that need the vote of node %d: leave it running until mtmctl status shows none",
			strings.Join(r.NeededBy, ", "), id), nil
	})
}

func (j *jobs) beginAdd(pid int32, text string) *mtm.Error {
	fresh, err := ctl.ParseNode(text, true)
	if err != nil {
		return &mtm.Error{Code: "22023", Msg: "invalid node: " + err.Error()} // without text, which may be a connection string with a password
	}
	return j.begin(pid, func(ctx context.Context, tell func(string)) (string, error) {
		return strconv.Itoa(fresh.ID), j.svc.addNode(ctx, fresh, tell)
	})
}

// addNode is mtmctl add-node, by this node.
func (svc *Service) addNode(ctx context.Context, fresh ctl.Node, tell func(string)) error {
	nodes, done, err := svc.adminNodes()
	if err != nil {
		return err
	}
	defer done()
	addr := svc.cfg.Members.PeerAddress(store.Node{ID: mtm.NodeID(fresh.ID), Peer: fresh.Peer})
	conn, err := ctl.Dial(addr, fresh.ID, svc.cfg.Certs)
	if err != nil {
		return err
	}
	defer conn.Close() //nolint:errcheck // nothing is lost
	fresh.Admin = conn
	checks, err := lifecycle.PrecheckAdd(ctx, svc.cfg.Cluster, fresh, nodes)
	if err != nil {
		return &mtm.Error{Code: "55000", Msg: fmt.Sprintf("node %d cannot be added: %v", fresh.ID, err), Detail: failedChecks(checks), Err: err}
	}
	err = lifecycle.Add(ctx, fresh, nodes, lifecycle.AddOptions{Cluster: svc.cfg.Cluster, Progress: func(p ctl.AddProgress) { tell(ctl.ProgressLine(p)) }})
	if cause := context.Cause(ctx); err != nil && cause != nil {
		return fmt.Errorf("%w: %w", err, cause)
	}
	return err
}

// failedChecks lists what stands in the way of a new node.
func failedChecks(all []ctl.NodeChecks) string {
	var lines []string
	for _, n := range all {
		who := n.Peer
		if n.Err != "" {
			lines = append(lines, who+": "+n.Err)
		}
		for _, c := range n.Checks {
			if c.Fatal() {
				lines = append(lines, fmt.Sprintf("%s: %s: %s (%s)", who, c.Name, c.Detail, c.Fix))
			}
		}
	}
	text := strings.Join(lines, "\n")
	return text[:min(len(text), 4000)]
}

// adminNodes prepares to call the nodes of the cluster as an operator would; this one comes first.
func (svc *Service) adminNodes() (nodes []ctl.Node, done func(), err error) {
	r, err := svc.cfg.Members.Roster()
	if err != nil {
		return nil, nil, err
	}
	var conns []*ctl.Conn
	done = func() {
		for _, c := range conns {
			_ = c.Close()
		}
	}
	state := r.Cluster()
	nodes = append(nodes, ctl.Node{ID: int(svc.cfg.NodeID), Peer: svc.cfg.PeerAdvertise, Admin: svc.self()})
	for _, n := range state.Nodes {
		s := svc.cfg.Core.Status()
		if n.ID == svc.cfg.NodeID || n.Gone() || s != nil && !s.Generation.Configured.Has(n.ID) {
			continue
		}
		conn, err := svc.cfg.Members.DialNode(state, n.ID)
		if err != nil {
			done()
			return nil, nil, err
		}
		conns = append(conns, conn)
		nodes = append(nodes, ctl.Node{ID: int(n.ID), Peer: n.Peer, Conninfo: n.Conninfo, Admin: ctl.In(conn, svc.cfg.Database)})
	}
	return nodes, done, nil
}

// self calls this node's own services.
func (svc *Service) self() *ctl.Conn {
	services := ctl.Local{}
	svc.Register(services)
	svc.cfg.ServerConfig(services)
	return ctl.Over(svc.cfg.PeerAdvertise, services)
}
