package schema

import (
	"context"
	_ "embed"
	"net/netip"

	"github.com/jackc/pgx/v5"

	"mtm"
	"mtm/internal/base/channel"
)

//go:embed sessions.sql
var sessionsSQL string

// AskSessions is the question of mtm.sessions. The daemon calls PublishSessions, and answers NULL.
const AskSessions = "sessions"

// Session is the gateway's part of a row of mtm.sessions. A zero value that is omitted is NULL there.
type Session struct {
	PID        int32      `json:"pid"`
	ClientAddr netip.Addr `json:"client_addr,omitzero"`
	ClientPort uint16     `json:"client_port,omitempty"`
	ViaNode    mtm.NodeID `json:"via_node,omitempty"`
	SSL        bool       `json:"ssl"`
	SSLVersion string     `json:"ssl_version,omitempty"`
	SSLCipher  string     `json:"ssl_cipher,omitempty"`
	ClientDN   string     `json:"client_dn,omitempty"` // in printable ASCII, which every server encoding has
	HBALine    int        `json:"hba_line,omitempty"`
}

// PublishSessions replaces the rows with which a Desk answers AskSessions in the database of conn.
func PublishSessions(ctx context.Context, conn *pgx.Conn, sessions []Session) error {
	return publishRows(ctx, conn, channel.Sessions, sessions)
}
