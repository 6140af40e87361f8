package reporting

import (
	"context"
	"log/slog"

	"github.com/jackc/pgx/v5"

	"mtm/internal/process/retry"
	"mtm/sql/schema"
)

var taskMirror = retry.Task{Failure: "could not update mtm.events", Hint: retry.SeePostgres, Level: slog.LevelDebug}

// eventMirror keeps mtm.events up to date during one session in PostgreSQL.
type eventMirror struct {
	rep  *Reporter
	conn *pgx.Conn
	seq  uint64 // of the newest event that it has stored; 0: it has stored none yet
}

// update fails only if the session has broken. Otherwise the next call makes up for a failure, as before schema mtm is upgraded.
func (m *eventMirror) update(ctx context.Context) error {
	log := m.rep.cfg.Monitoring.Events
	if log.Seq() == m.seq {
		return nil
	}
	var rows []schema.Event
	for _, e := range log.All() {
		rows = append(rows, schema.Event{Seq: e.Seq, Time: e.Time, Node: e.Node, Kind: string(e.Kind), Severity: string(e.Severity), Message: e.Message})
	}
	err := schema.PublishEvents(ctx, m.conn, rows, m.seq)
	switch {
	case err == nil:
		m.seq = rows[len(rows)-1].Seq
	case m.conn.IsClosed():
		return err
	default:
		taskMirror.Failed(m.rep.cfg.Log, err)
	}
	return nil
}

// noteServer remembers what is shown of PostgreSQL also while it is down.
func (rep *Reporter) noteServer(conn *pgx.Conn) {
	rep.seen.server.Store(&server{version: conn.PgConn().ParameterStatus("server_version")})
}
