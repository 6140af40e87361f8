package schema

import (
	"context"
	_ "embed"
	"encoding/json"
	"fmt"
	"net/netip"

	"github.com/jackc/pgx/v5"

	"mtm"
)

//go:embed sessions.sql
var sessionsSQL string

// AskSessions is the question of mtm.sessions, proved as those of administrators are. The daemon calls PublishSessions, and answers NULL.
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

// PublishSessions replaces the rows of mtm.sessions.
func PublishSessions(ctx context.Context, conn *pgx.Conn, sessions []Session) error {
	text, err := json.Marshal(append([]Session{}, sessions...)) // none is [], not null
	if err != nil {
		return fmt.Errorf("encode the sessions: %w", err)
	}
	return inTx(ctx, conn, func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, `INSERT INTO mtm.session_state (sessions)
			SELECT coalesce(pg_catalog.jsonb_agg(pg_catalog.jsonb_set(s, '{usesysid}', pg_catalog.to_jsonb(a.usesysid))), '[]')
			FROM pg_catalog.jsonb_array_elements($1) s JOIN pg_catalog.pg_stat_activity a ON a.pid = (s ->> 'pid')::int AND a.usesysid IS NOT NULL
			ON CONFLICT (only_row) DO UPDATE SET sessions = excluded.sessions`, string(text))
		return err
	})
}
