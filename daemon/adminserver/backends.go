package adminserver

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"google.golang.org/grpc"

	"mtm/admin"
	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/proto/mtmpb"
	"mtm/sql/channel"
	"mtm/sql/statement"
)

// This file lets a statement that ends sessions through pg_stat_activity reach the other nodes. Their rows join the view, each with
// its node in the high bits of the process ID, so the client's own conditions choose among them (schema's activity.sql).

const (
	backendsWait = 4 * time.Second // for another node; who asks in SQL waits a little longer
	maxExitWait  = 3 * time.Second // of it, for a process to exit
)

// Backends is both ends of the gRPC service Backends.
type Backends struct{ Peering }

// Register adds the service to s.
func (svc *Backends) Register(s grpc.ServiceRegistrar) { mtmpb.RegisterBackendsServer(s, svc) }

// Answering returns a function that answers channel.Clients and channel.EndClient, and passes every other request to next.
func (svc *Backends) Answering(next channel.AnswerFunc) channel.AnswerFunc {
	return func(ctx context.Context, r channel.Request) (any, *mtm.Error) {
		if r.Kind != channel.Clients && r.Kind != channel.EndClient {
			return next(ctx, r)
		}
		var about channel.Client
		if failure := r.Decode(&about); failure != nil {
			return nil, failure
		}
		if r.Kind == channel.Clients {
			return svc.elsewhere(ctx, about.Role), nil
		}
		return svc.endElsewhere(ctx, about)
	}
}

// elsewhere lists the clients of all other nodes.
func (svc *Backends) elsewhere(ctx context.Context, role string) (view channel.View[channel.NodeClients]) {
	st := svc.Status()
	if st == nil {
		view.Missing = "this node is starting"
		return view
	}
	type listed struct {
		channel.NodeClients
		err error
	}
	var missing []string
	for _, l := range admin.Each(st.Generation.Configured.Without(st.ID), func(id mtm.NodeID) (l listed) {
		l.Node = id
		l.err = svc.callBriefly(ctx, id, func(ctx context.Context, conn *admin.Conn) error {
			answer, err := conn.ListBackends(ctx, &mtmpb.ListBackendsRequest{Role: role})
			for _, row := range answer.GetRows() {
				l.Clients = append(l.Clients, json.RawMessage(row))
			}
			return err
		})
		return l
	}) {
		if l.err != nil {
			missing = append(missing, fmt.Sprintf("node %d: %v", l.Node, l.err))
		}
		view.Rows = append(view.Rows, l.NodeClients)
	}
	view.Missing = strings.Join(missing, "; ")
	return view
}

func (svc *Backends) endElsewhere(ctx context.Context, c channel.Client) (bool, *mtm.Error) {
	var answer *mtmpb.EndBackendResponse
	err := svc.callBriefly(ctx, c.Node, func(ctx context.Context, conn *admin.Conn) (err error) {
		answer, err = conn.EndBackend(ctx, &mtmpb.EndBackendRequest{Role: c.Role, Pid: c.PID, WaitMs: c.WaitMillis})
		return err
	})
	switch {
	case err != nil:
		return false, &mtm.Error{
			Code: "55000", Msg: fmt.Sprintf("could not end process %d of node %d", c.PID, c.Node), Detail: err.Error(), Hint: "Repeat the statement.",
		}
	case answer.GetSqlstate() != "":
		return false, &mtm.Error{Code: answer.GetSqlstate(), Msg: string(answer.GetMessage()), Detail: string(answer.GetDetail())}
	}
	return answer.GetEnded(), nil
}

func (svc *Backends) callBriefly(ctx context.Context, id mtm.NodeID, do func(context.Context, *admin.Conn) error) error {
	ctx, cancel := context.WithTimeout(ctx, backendsWait)
	defer cancel()
	return svc.call(ctx, id, do)
}

// listClients leaves out the columns that mean something on this node only. The text of a query is in the encoding of its own database.
const listClients = `SELECT to_jsonb(a) - '{datid,usesysid,leader_pid,backend_xid,backend_xmin,query}'::text[] || jsonb_build_object('query',
		CASE WHEN pg_encoding_to_char(d.encoding) = getdatabaseencoding() THEN query END)
	FROM pg_stat_activity a LEFT JOIN pg_database d ON d.oid = datid WHERE usesysid IS NOT NULL AND datid IS NOT NULL AND ` + statement.NotOwnSession

// List implements the service Backends.
func (svc *Backends) List(ctx context.Context, req *mtmpb.ListBackendsRequest) (*mtmpb.ListBackendsResponse, error) {
	answer := &mtmpb.ListBackendsResponse{}
	err := svc.as(ctx, req.GetRole(), func(conn *pgx.Conn) (err error) {
		rows, _ := conn.Query(ctx, listClients) // rows has the error
		answer.Rows, err = pgx.CollectRows(rows, pgx.RowTo[[]byte])
		return err
	})
	if err != nil {
		return nil, admin.Refusal(err)
	}
	return answer, nil
}

// endClient has no row for a process that is gone, or is no client.
const endClient = `SELECT coalesce((SELECT pg_terminate_backend(pid, $2) FROM pg_stat_activity WHERE pid = $1 AND ` + statement.NotOwnSession + `), false)`

// End implements the service Backends.
func (svc *Backends) End(ctx context.Context, req *mtmpb.EndBackendRequest) (*mtmpb.EndBackendResponse, error) {
	answer := &mtmpb.EndBackendResponse{}
	err := svc.as(ctx, req.GetRole(), func(conn *pgx.Conn) error {
		return conn.QueryRow(ctx, endClient, req.GetPid(), min(req.GetWaitMs(), maxExitWait.Milliseconds())).Scan(&answer.Ended)
	})
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok {
		return &mtmpb.EndBackendResponse{Sqlstate: pg.Code, Message: []byte(pg.Message), Detail: []byte(pg.Detail)}, nil
	} else if err != nil {
		return nil, admin.Refusal(err)
	}
	return answer, nil
}

// as runs do in a session that has the rights of role, as the acknowledged commits have left them.
func (svc *Backends) as(ctx context.Context, role string, do func(*pgx.Conn) error) error {
	conn, err := svc.connectFresh(ctx, pgpool.Backends)
	if err != nil {
		return err
	}
	defer localpg.CloseNow(conn)
	if _, err := conn.Exec(ctx, "SELECT set_config('session_authorization', $1, false)", role); err != nil {
		return err
	}
	return do(conn)
}
