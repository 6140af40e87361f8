package schema

import (
	_ "embed"
	"net/netip"

	"mtm/internal/mtm"
)

//go:embed sessions.sql
var sessionsSQL string

//go:embed activity.sql
var activitySQL string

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
