package gateway

import (
	"context"
	"encoding/json"

	"mtm"
	"mtm/sql/statement"
)

// A database has no schema mtm before it belongs to a cluster, so until then the gateway stands in for mtm.init_cluster(): PostgreSQL
// evaluates the arguments, the Founder creates the cluster, and PostgreSQL then runs initClusterResult in place of the call.

// Founder creates a cluster for mtm.init_cluster().
type Founder interface {
	// Clusterless reports, cheaply, whether this node does not run as a member.
	Clusterless() bool
	// InitCluster returns when the nodes at these addresses are online. If it fails, or ctx ends, it undoes what it can.
	InitCluster(ctx context.Context, self string, peers []string) *mtm.Error
}

// SetFounder must be called before Run. Without it there is no mtm.init_cluster() before a cluster exists.
func (s *Server) SetFounder(f Founder) { s.founder = f }

const initClusterResult = "SELECT ''::pg_catalog.void AS init_cluster"

// clusterInit is one call of mtm.init_cluster(), with its arguments evaluated.
type clusterInit struct {
	Self  string   `json:"self"`
	Peers []string `json:"peers"`

	failure *mtm.Error // of the evaluation
}

// initCall is the call that text is; nil if it is none, or PostgreSQL has the function.
func (s *session) initCall(text string) *clusterInit {
	if s.srv.founder == nil || !s.srv.founder.Clusterless() || s.misread(text) {
		return nil
	}
	self, peers, ok := statement.InitCluster(text)
	if !ok {
		return nil
	}
	call := &clusterInit{}
	call.failure = s.evaluateInit(call, self, peers)
	return call
}

func (s *session) evaluateInit(call *clusterInit, self, peers string) *mtm.Error {
	if s.status() != 'I' || s.ext.open || len(s.ext.metas) > 0 {
		return &mtm.Error{Code: "25001", Msg: "mtm.init_cluster() cannot run inside a transaction block or a pipeline"}
	}
	if superuser, e := s.valueOf("SELECT pg_catalog.current_setting('is_superuser')"); e != nil {
		return e
	} else if superuser != "on" {
		return &mtm.Error{Code: "42501", Msg: "only superusers may call mtm.init_cluster()"}
	}
	arguments, e := s.valueOf("SELECT pg_catalog.json_build_object('self', (" + self + ")::pg_catalog.text, 'peers', (" + peers + ")::pg_catalog.text[])")
	switch {
	case e != nil && e.Code == mtm.CodeProtocol: // Bind has no values for them
		return &mtm.Error{Code: mtm.CodeNotSupported, Msg: "mtm.init_cluster() takes no bind parameters", Hint: "Write the addresses into the statement."}
	case e != nil:
		return e
	case json.Unmarshal([]byte(arguments), call) != nil || call.Peers == nil:
		return &mtm.Error{Code: "22023", Msg: "peers_conninfo must be a one-dimensional array", Hint: "For a cluster of one node, use '{}'."}
	}
	return nil
}

// valueOf runs a query of one value.
func (s *session) valueOf(query string) (string, *mtm.Error) {
	s.resetStep(false)
	s.injectText(query, roleAsk)
	st, err := s.carry()
	if err != nil {
		return "", asError(err)
	}
	if st.err != nil { // without its position, which is not one in the client's text
		return "", &mtm.Error{Code: st.err.Code, Msg: st.err.Msg, Detail: st.err.Detail, Hint: st.err.Hint}
	}
	return st.value, nil
}

// runInit creates the cluster. The client may cancel it.
func (s *session) runInit(ctx context.Context, call *clusterInit) *mtm.Error {
	if call.failure != nil {
		return call.failure
	}
	ctx, done := s.abortable(ctx)
	defer done()
	return s.srv.founder.InitCluster(ctx, call.Self, call.Peers)
}

// executeInit is runInit for an Execute, which may be looked at more than once. It does nothing for any other statement.
func (s *session) executeInit(ctx context.Context, m *meta) *mtm.Error {
	if m.def.init == nil {
		return nil
	}
	if m.inited == nil {
		m.inited = &clusterInit{failure: s.runInit(ctx, m.def.init)}
	}
	return m.inited.failure
}
