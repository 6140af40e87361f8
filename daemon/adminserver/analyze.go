package adminserver

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"google.golang.org/grpc"

	"mtm/admin"
	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/proto/mtmpb"
	"mtm/sql/gateway/api"
	"mtm/sql/statement"
)

// This file repeats a client's ANALYZE on the other nodes, with the client's rights and settings. Nothing depends on its success
// but the quality of plans, so a node where it fails is only named in a warning.

// Statistics is both ends of the gRPC service Statistics.
type Statistics struct {
	mtmpb.UnimplementedStatisticsServer
	Peering
}

// Register adds the service to s.
func (svc *Statistics) Register(s grpc.ServiceRegistrar) { mtmpb.RegisterStatisticsServer(s, svc) }

// OnOthers implements gateway.DatabaseConfig.Analyze. It waits for each node until that has answered, or is no member.
func (svc *Statistics) OnOthers(ctx context.Context, job api.Analyze) []*mtm.Error {
	st := svc.Status()
	if st == nil {
		return nil
	}
	req := &mtmpb.AnalyzeRequest{ClientEncoding: job.ClientEncoding, SessionUser: job.SessionUser, Role: job.Role, Settings: job.Settings}
	for _, text := range job.Statements {
		req.Statements = append(req.Statements, []byte(text))
	}
	failed := admin.Each(st.Generation.Configured.Without(st.ID), func(id mtm.NodeID) *mtm.Error {
		code, detail := mtm.CodeConnectionLost, ""
		var answer *mtmpb.AnalyzeResponse
		err := svc.call(ctx, id, func(ctx context.Context, conn *admin.Conn) (err error) {
			answer, err = conn.Analyze(ctx, req)
			return err
		})
		if err != nil {
			detail = err.Error()
		} else if code, detail = answer.GetSqlstate(), string(answer.GetMessage()); code == "" {
			return nil
		}
		return &mtm.Error{Code: code, Msg: fmt.Sprintf("node %d did not run ANALYZE", id), Detail: detail,
			Hint: "Its statistics may be old. Repeat the statement later, or leave that to autovacuum."}
	})
	return slices.DeleteFunc(failed, func(e *mtm.Error) bool { return e == nil })
}

// Analyze implements the service Statistics.
func (svc *Statistics) Analyze(ctx context.Context, req *mtmpb.AnalyzeRequest) (*mtmpb.AnalyzeResponse, error) {
	for _, text := range req.GetStatements() {
		if stmts, ok := statement.Split(string(text)); !strings.HasPrefix(string(text), "ANALYZE ") || ok && len(stmts) != 1 {
			return nil, admin.Refusal(fmt.Errorf("%.100q is not an ANALYZE statement", text))
		}
	}
	conn, err := svc.connectFresh(ctx, pgpool.Analyze)
	if err != nil {
		return nil, admin.Refusal(err)
	}
	defer localpg.CloseNow(conn)
	err = runAnalyze(ctx, conn.PgConn(), req)
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok {
		return &mtmpb.AnalyzeResponse{Sqlstate: pg.Code, Message: []byte(pg.Message)}, nil
	} else if err != nil {
		return nil, admin.Refusal(err)
	}
	return &mtmpb.AnalyzeResponse{}, nil
}

// runAnalyze takes on the client's identity. The functions of indexes cannot return to mtmd's, because ANALYZE is a security-restricted
// operation. Nor can they write, which would be on this node only.
func runAnalyze(ctx context.Context, conn *pgconn.PgConn, req *mtmpb.AnalyzeRequest) error {
	settings := [][2]string{
		{"row_security", "on"}, {"default_transaction_read_only", "on"}, {"client_connection_check_interval", "1s"},
		{"session_authorization", req.GetSessionUser()}, {"role", req.GetRole()},
	}
	for name, value := range req.GetSettings() {
		settings = append(settings, [2]string{name, value})
	}
	for _, s := range append(settings, [2]string{"client_encoding", req.GetClientEncoding()}) {
		if err := conn.ExecParams(ctx, "SELECT pg_catalog.set_config($1, $2, false)", [][]byte{[]byte(s[0]), []byte(s[1])}, nil, nil, nil).Read().Err; err != nil {
			return err
		}
	}
	var first error
	for _, text := range req.GetStatements() {
		err := conn.ExecParams(ctx, string(text), nil, nil, nil, nil).Read().Err
		if pg, ok := errors.AsType[*pgconn.PgError](err); first == nil && (!ok || !isMissing(pg)) {
			first = err
		}
	}
	return first
}

// isMissing reports that the statement names what is temporary, or was dropped or rolled back since.
func isMissing(pg *pgconn.PgError) bool {
	return pg.Where == "" && slices.Contains([]string{"42P01", "42703", "3F000"}, pg.Code)
}
