package drawn

import (
	"context"
	"encoding/json"
	"slices"
	"sync"

	"mtm/internal/contract/seqhead"
	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

var (
	dealRestarted = plan.Declare("deal_restarted", "SELECT mtm.deal_restarted()")
	noteReturned  = plan.Declare("note_returned", "SELECT FROM pg_catalog.set_config('mtm.returned', $1::pg_catalog.text, true)")
	readPath      = plan.Declare("head_schemas", "SELECT pg_catalog.to_json(mtm.session_schemas())")
	readDealt     = plan.Declare("dealt_heads", "SELECT pg_catalog.to_json(ARRAY(SELECT s::pg_catalog.int8 FROM pg_catalog.unnest($1::pg_catalog.oid[]) s "+
		"WHERE pg_catalog.strpos(pg_catalog.current_setting('mtm.dealt', true), pg_catalog.concat('(', pg_catalog.pg_relation_filenode(s), ')')) OPERATOR(pg_catalog.>) 0))")
	// rereadCatalog is parsed for each run, which makes the backend notice that this node has left a head. A prepared statement that has its locks would not.
	rereadCatalog = plan.Once("SELECT FROM pg_catalog.pg_am WHERE false")
)

// maxAltered is how many sequences an ALTER may be about for the node to ask the others how far they have counted.
const maxAltered = 64

// reshapingWords are the keywords without which an ALTER does not depend on where a sequence stands.
var reshapingWords = []string{"as", "type", "increment", "minvalue", "maxvalue", "start", "cycle"}

// headUse is what a session keeps about heads.
type headUse struct {
	mu      sync.Mutex
	used    map[uint32]bool // by the open transaction
	deals   bool            // it may have made a deal, which the cached catalog does not show
	release []func()
	path    []string // the schemas of search_path, as statement.CodeName gives them; nil: they must be read
}

// planHeads has the node get the heads of the sequences that a statement may use, and deal those that a TRUNCATE restarts.
func (f *Feature) planHeads(p *plan.Plan) {
	if p.Action != plan.Send {
		return
	}
	restarts := p.Kind == statement.Write && graph.Mentions(&p.Body, "truncate") && graph.Mentions(&p.Body, "restart")
	if p.Where.Open() && restarts {
		p.After = append(p.After, dealRestarted)
	}
	deals := p.Where.Open() && (p.Kind == statement.DDL || restarts || p.Facts().Runs(statement.SetsSequence))
	if deals {
		f.allowDeals(p)
	}
	f.heads.mu.Lock()
	defer f.heads.mu.Unlock()
	if f.heads.path != nil && (p.Kind == statement.Session || p.Facts().May(statement.Sets)) {
		f.heads.path = nil
	}
	known := p.State.Node.Catalog
	p.Thrifty = known.Any(graph.Shared) && p.State.Unstepped(p.Statement).Traits&graph.Shared != 0 // a cycle is to use all its values
	switch {
	case !dependsOnPosition(p):
	case p.Kind == statement.DDL && p.Where.Open(): // the cached catalog is not refreshed for DDL
		ddl := plan.Plan{Statement: p.Statement, State: p.State}
		f.askLater(p, func() plan.Heads { return ddl.Heads(f.Catalog()) })
	case known.Any(graph.Head):
		f.askForHeads(p, p.Heads(known))
	}
	f.heads.deals = f.heads.deals || deals
}

// dependsOnPosition is false for statements that name tables or sequences without drawing from them, or looking where they stand.
func dependsOnPosition(p *plan.Plan) bool {
	if p.Kind == statement.DDL {
		return p.Verb == "alter" && graph.Mentions(&p.Body, reshapingWords...) ||
			p.Timing != statement.Stored && slices.Contains(p.Body.Calls, "nextval") && graph.Mentions(&p.Body, "select")
	}
	return p.ReadsOrWrites() && (!p.Has(statement.Truncates) || p.Body.Commands&statement.Anonymous != 0)
}

// askLater adds a step that finds the heads, which may need PostgreSQL, and asks for them. The caller holds the session's headUse.mu.
func (f *Feature) askLater(p *plan.Plan, find func() plan.Heads) {
	body, dealt := &p.Body, f.heads.deals
	p.Thrifty, p.InOrder = true, true
	p.Before = slices.Insert(p.Before, 0, plan.Step{Job: func(ctx context.Context, c plan.Conn) (e *mtm.Error) {
		var path []string
		reach := find()
		if reach.Crowded() {
			path, e = f.heads.readPath(c)
		}
		heads := reach.On(path, body)
		if e == nil && dealt {
			heads, e = withoutDealt(c, heads)
		}
		f.use(ctx, heads)
		if n := len(reach.Altered); e == nil && n > 0 && n <= maxAltered && graph.Mentions(body, "increment", "cycle", "minvalue", "maxvalue") {
			returned, _ := json.Marshal(f.Heads.Returned(ctx, reach.Altered)) // numbers always encode
			_, e = c.Probe(noteReturned.With(string(returned)))
		}
		return e
	}})
}

// askForHeads adds the steps that a statement needs for these heads. The caller holds the session's headUse.mu.
func (f *Feature) askForHeads(p *plan.Plan, reach plan.Heads) {
	heads := reach.On(f.heads.path, &p.Body)
	if slices.ContainsFunc(heads, func(h seqhead.Head) bool { return f.heads.used[h.Sequence] }) && p.State.Status == plan.InBlock {
		p.Before = append(p.Before, rereadCatalog)
	}
	heads = slices.DeleteFunc(heads, f.Heads.Spent)
	if p.Where.Open() && (reach.Crowded() && f.heads.path == nil || f.heads.deals && len(heads) > 0) {
		f.askLater(p, func() plan.Heads { return reach })
		return
	}
	if len(heads) == 0 {
		return
	}
	p.Thrifty = true
	use := func(ctx context.Context, _ plan.Conn) *mtm.Error {
		f.use(ctx, heads)
		return nil
	}
	if p.Where.Open() {
		p.Before = slices.Insert(p.Before, 0, plan.Step{Job: use})
	} else if p.Early == nil && p.Kind == statement.Read {
		p.Early = use
	}
}

// withoutDealt drops the heads that the transaction has dealt. It has their lock, so this node could not take one, and the head would be lost.
func withoutDealt(c plan.Conn, heads []seqhead.Head) ([]seqhead.Head, *mtm.Error) {
	var all, dealt []uint32
	for _, h := range heads {
		all = append(all, h.Sequence)
	}
	if len(all) == 0 {
		return nil, nil
	}
	text, e := c.Probe(readDealt.With(plan.OIDs(all)))
	if e != nil || json.Unmarshal([]byte(text), &dealt) != nil {
		return nil, e
	}
	return slices.DeleteFunc(heads, func(h seqhead.Head) bool { return slices.Contains(dealt, h.Sequence) }), nil
}

func (u *headUse) readPath(c plan.Conn) (path []string, e *mtm.Error) {
	text, e := c.Probe(readPath)
	if e != nil || json.Unmarshal([]byte(text), &path) != nil {
		return nil, e
	}
	for i, name := range path {
		path[i] = statement.CodeName(name)
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if c.State().Block.Effects&statement.Sets == 0 { // else the transaction's end may change it
		u.path = path
	}
	return path, nil
}

func (f *Feature) use(ctx context.Context, heads []seqhead.Head) {
	release := f.Heads.Use(ctx, heads)
	u := &f.heads
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.release = append(u.release, release); u.used == nil {
		u.used = map[uint32]bool{}
	}
	for _, h := range heads {
		u.used[h.Sequence] = true
	}
}

// ReleaseHeads lets the node give away the heads that the session has asked for. PostgreSQL's lock keeps those from which it has drawn.
func (f *Feature) ReleaseHeads() {
	u := &f.heads
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, release := range u.release {
		release()
	}
	u.release = nil
}

// Chore implements plan.Feature.
func (f *Feature) Chore(s *plan.State, at plan.Moment) plan.Job {
	if at != plan.AfterTransaction && at != plan.BetweenRequests {
		return nil
	}
	f.ReleaseHeads()
	f.heads.mu.Lock()
	defer f.heads.mu.Unlock()
	if s.Status == plan.Idle {
		f.heads.used, f.heads.deals = nil, false
	}
	return nil
}
