package indexbuild

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"time"

	"mtm/admin"
	"mtm/internal/mtm"
	"mtm/internal/process/logkey"
	"mtm/proto/mtmpb"
	"mtm/sql/gateway/api"
	"mtm/sql/statement"
)

// memberPatience is for how long a member's build may keep failing for reasons other than the statement, unless the member is excluded.
const memberPatience = 30 * time.Second

func (svc *Service) request(x api.HiddenIndex) *mtmpb.HiddenIndex {
	return &mtmpb.HiddenIndex{
		Id: x.ID, Origin: uint32(svc.cfg.NodeID), Pid: x.PID, Schema: x.Schema, Table: x.Table, Text: x.Text, Role: x.Role,
		SessionUser: x.SessionUser, SearchPath: x.SearchPath, Settings: x.Settings, LockTimeoutMs: x.LockTimeout.Milliseconds(),
	}
}

// answer is the latest word on one member's build.
type answer struct {
	node    mtm.NodeID
	state   buildState
	failure *mtm.Error
}

type buildState int

const (
	building buildState = iota
	ready               // or it will replay the text
	failed
	excluded // it is asked again if it returns in time
)

// Build implements api.Indexes. A node that becomes a member meanwhile is asked too.
func (svc *Service) Build(ctx context.Context, x api.HiddenIndex) (release func(), failure *mtm.Error) {
	calls, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var wg sync.WaitGroup
	release = func() { cancel(); wg.Wait() }
	answers := make(chan answer)
	tell := func(a answer) {
		select {
		case answers <- a:
		case <-calls.Done():
		}
	}
	var asked, done mtm.NodeSet
	for failure == nil {
		members := svc.members()
		if !members.Has(svc.cfg.NodeID) || svc.recovering() {
			failure = mtm.Conflict("This node left the cluster while the index was built.")
			break
		}
		if done.Contains(members) {
			return release, nil
		}
		for _, node := range members.Minus(asked).IDs() {
			asked = asked.With(node)
			wg.Go(func() { svc.buildOn(calls, node, svc.request(x), tell) })
		}
		select {
		case a := <-answers:
			done, failure = done.Minus(mtm.Nodes(a.node)), a.failure
			switch a.state {
			case ready:
				done = done.With(a.node)
			case excluded:
				asked = asked.Minus(mtm.Nodes(a.node))
			}
		case <-time.After(pollInterval):
		case <-ctx.Done():
			failure = &mtm.Error{Code: mtm.CodeQueryCanceled, Msg: "the index build was canceled", Err: ctx.Err()}
		}
	}
	release()
	return nil, failure
}

// buildOn has node build the index and keep it until ctx ends, and starts over when the call or the node's session breaks.
func (svc *Service) buildOn(ctx context.Context, node mtm.NodeID, x *mtmpb.HiddenIndex, tell func(answer)) {
	ctx, stop := svc.whileMember(ctx, node)
	defer stop()
	var failingSince time.Time
	for {
		var verdict *answer
		err := svc.callBuild(ctx, node, x, func(r *mtmpb.IndexResult) error {
			if interrupted(r.GetCode()) {
				return errors.New(r.GetMessage())
			}
			verdict = svc.judge(node, x, r)
			tell(*verdict)
			return nil
		})
		switch {
		case verdict != nil && verdict.state == failed:
			return
		case verdict != nil || failingSince.IsZero():
			failingSince = time.Now()
		case time.Since(failingSince) > memberPatience && ctx.Err() == nil:
			tell(answer{node: node, state: failed, failure: mtm.Conflict(fmt.Sprintf("Node %d could not build the index: %v.", node, err))})
			return
		}
		if !pause(ctx) {
			tell(answer{node: node, state: excluded})
			return
		}
		tell(answer{node: node, state: building})
	}
}

// interrupted reports whether a SQLSTATE means that the build's session was lost, or could not be opened.
func interrupted(code string) bool {
	return strings.HasPrefix(code, "08") || strings.HasPrefix(code, "57P") || code == "53300"
}

var hiddenName = regexp.MustCompile(`_mtm_build_[0-9a-f]{16}`)

// judge turns a member's result into an answer. Only the origin's word on the definition counts: another node may not have committed
// the table yet, and refuses the replicated transaction if the definition is wrong there.
func (svc *Service) judge(node mtm.NodeID, x *mtmpb.HiddenIndex, r *mtmpb.IndexResult) *answer {
	own := node == svc.cfg.NodeID
	if r.GetCode() == "" || !own && api.RejectsDefinition(r.GetCode()) {
		return &answer{node: node, state: ready}
	}
	e := &mtm.Error{Code: r.GetCode(), Msg: r.GetMessage(), Detail: r.GetDetail(), Hint: r.GetHint()}
	if index, _ := statement.ParseIndex(x.GetText()); index.Name != "" {
		e.Msg = hiddenName.ReplaceAllLiteralString(e.Msg, strings.Trim(index.Name, `"`))
	}
	if !own && !strings.HasPrefix(e.Code, "2") { // errors in the data are the same on all nodes
		e.Detail = strings.TrimSpace(fmt.Sprintf("The build failed on node %d. %s", node, e.Detail))
	}
	return &answer{node: node, state: failed, failure: e}
}

// callBuild is buildAndKeep on any node.
func (svc *Service) callBuild(ctx context.Context, node mtm.NodeID, x *mtmpb.HiddenIndex, built func(*mtmpb.IndexResult) error) error {
	if node == svc.cfg.NodeID {
		return svc.buildAndKeep(ctx, x, built)
	}
	return svc.cfg.Dial.Call(ctx, node, admin.NoLimit, func(ctx context.Context, conn *admin.Conn) error {
		results, err := conn.Indexes().Build(ctx, x)
		for err == nil {
			var r *mtmpb.IndexResult
			if r, err = results.Recv(); err == nil {
				err = built(r)
			}
		}
		return err
	})
}

// Drop implements api.Indexes. A node that fails here drops the index later, by itself.
func (svc *Service) Drop(ctx context.Context, x api.HiddenIndex) {
	admin.Each(svc.members(), func(node mtm.NodeID) error {
		ctx, stop := svc.whileMember(ctx, node)
		defer stop()
		err := svc.dropOn(ctx, node, svc.request(x))
		if err != nil {
			svc.cfg.Log.Debug("a node has not dropped a hidden index yet", logkey.Node, node, logkey.Error, err)
		}
		return err
	})
}

func (svc *Service) dropOn(ctx context.Context, node mtm.NodeID, x *mtmpb.HiddenIndex) error {
	if node == svc.cfg.NodeID {
		return svc.drop(ctx, x)
	}
	r, err := admin.Ask(ctx, svc.cfg.Dial, node, admin.NoLimit, func(ctx context.Context, conn *admin.Conn) (*mtmpb.IndexResult, error) {
		return conn.Indexes().Drop(ctx, x)
	})
	if err == nil && r.GetCode() != "" {
		err = errors.New(r.GetMessage())
	}
	return err
}
