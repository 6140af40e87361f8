package login

import (
	"fmt"
	"slices"
	"time"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgname"
	"mtm/sql/gateway/api"
	"mtm/sql/gateway/internal/wire"
)

const settingRoute setting = "mtm.route"

// WantsLeader reports whether the session has mtm.route = leader, and so must run on the one node that the cluster has elected for such sessions,
// whichever node the client connected to.
func (a *Login) WantsLeader() (bool, *mtm.Error) {
	switch value := a.values[settingRoute]; pgname.Fold(value) {
	case "", "local":
		return false, nil
	case "leader":
		return true, nil
	default:
		return false, &mtm.Error{
			Code: "22023", Msg: fmt.Sprintf(`invalid value for parameter "mtm.route": %.64q`, value),
			Hint: `The values are "leader" and "local". To correct it, connect with options='-c mtm.route=local'.`,
		}
	}
}

// applyLeaderPort adds mtm.route = leader to the startup packet of a client at the leader's port, unless the client has chosen a route. The setting
// must be in the packet itself, because that is all that the leader sees of a relayed client's choice.
func (a *Login) applyLeaderPort(st *startup) {
	if !a.AtLeaderPort || st.settings()[settingRoute] != "" {
		return
	}
	st.params = append(st.params, [2]string{string(settingRoute), "leader"})
	unterminated := a.packet[:len(a.packet)-1]
	a.packet = append(wire.CString(wire.CString(slices.Clip(unterminated), string(settingRoute)), "leader"), 0)
}

// untrustedForward refuses a relayed client that PostgreSQL asks for no password, unless the gateway that the client connected to would admit it
// without one too.
func (a *Login) untrustedForward() *mtm.Error {
	if !a.Forwarded || a.Client.Trusted {
		return nil
	}
	return &mtm.Error{
		Code: mtm.CodeInvalidAuth, Msg: "PostgreSQL did not authenticate the client",
		Detail: "The session is routed to the leader, which asks for no password, but the node that the client connected to does not trust it.",
		Hint:   "Require a password (scram-sha-256) in pg_hba.conf on all nodes.",
	}
}

// HandOver ends the login on this node, so that the client can be relayed to the leader, the node elected to run all sessions with mtm.route =
// leader. It returns what the leader needs: the client's startup packet, and a description of the client.
func (a *Login) HandOver() (packet []byte, about api.Client) {
	about = a.Client
	about.Method, about.Trusted = a.method(), a.unasked() == nil
	// The client is about to be relayed to the leader, the node that runs all sessions with mtm.route = leader, which will authenticate it. From now
	// on it counts against that node's limit on unauthenticated connections, and not against this node's.
	a.ticket.settle()
	_ = a.Backend.Close()
	_ = a.Conn.SetDeadline(time.Time{}) // the leader enforces the startup timeout
	return plainPacket(a.packet), about
}
