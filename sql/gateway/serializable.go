package gateway

import (
	"time"

	"mtm"
	"mtm/sql/gateway/internal/wire"
)

// serializableFor is for how long a node counts as one where SERIALIZABLE transactions run, after it committed one.
const serializableFor = time.Hour

// SerializableElsewhere notes that another node commits a SERIALIZABLE transaction.
func (s *Server) SerializableElsewhere() { s.serializable.Store(time.Now().UnixNano()) }

// serializableWarning is what SERIALIZABLE covers: PostgreSQL's predicate locks do not leave their node.
var serializableWarning = &mtm.Error{
	Code: "01000", Msg: "SERIALIZABLE is enforced within one node; between nodes, only changes to the same rows conflict",
	Detail: "Two transactions on different nodes that each read what the other changes can both commit (write skew).",
	Hint:   `Run "mtmctl cluster-locks on", or run such transactions on one node. Until then, FOR UPDATE helps only if the other one changes a locked row.`,
}

// warnSerializable warns a client, once, who commits a transaction of that isolation level while other nodes do so too: on
// one node alone it is true.
func (s *session) warnSerializable(level string) {
	if level != "serializable" || s.commit.warned || time.Now().UnixNano()-s.srv.serializable.Load() > int64(serializableFor) {
		return
	}
	s.commit.warned = true
	s.out.emit(wire.AppendError(nil, 'N', "WARNING", serializableWarning))
}
