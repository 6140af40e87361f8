package postgres

import (
	"context"
	"maps"
	"os"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

// WaitNotice is in PostgreSQL's message about a lock wait longer than deadlock_timeout (log_lock_waits): "process 71
// still waiting for ShareLock on transaction 747 after 2.1 ms". Sent to us as well as to the log it saves all polling.
const WaitNotice = " still waiting for "

// AcquiredNotice is in the message that ends such a wait: "process 71 acquired ShareLock on transaction 747 after 9.3 ms".
const AcquiredNotice = " acquired "

// NoticeWaits makes a session tell of its lock waits after d, us and not the server's log.
func NoticeWaits(params map[string]string, d time.Duration) {
	params["deadlock_timeout"] = Milliseconds(d)
	params["log_lock_waits"] = "on"
	params["client_min_messages"] = "log"
	params["log_min_messages"] = "fatal"
	maps.Copy(params, logsNothing)
	if os.Getenv("MTM_EXPLAIN_WORKERS") != "" { // for developers: auto_explain writes to the server's log, at a level that is not sent to us
		delete(params, "auto_explain.log_min_duration")
		params["auto_explain.log_level"], params["log_min_messages"] = "debug1", "debug1"
	}
}

// logsNothing turns off what a DBA may have logged of statements: it would all be sent to us, who may be sending more than PostgreSQL reads meanwhile.
var logsNothing = map[string]string{
	"log_statement": "none", "log_duration": "off", "log_min_duration_statement": "-1", "log_min_duration_sample": "-1",
	"log_transaction_sample_rate": "0", "log_temp_files": "-1", "auto_explain.log_min_duration": "-1",
	"log_statement_stats": "off", "log_parser_stats": "off", "log_planner_stats": "off", "log_executor_stats": "off",
}

func Milliseconds(d time.Duration) string {
	return strconv.FormatInt(max(1, d.Milliseconds()), 10) + "ms"
}

// Interruptible makes ctx's end fail whatever conn is reading or writing. Its result undoes that.
//
// pgconn's own way starts a goroutine per call that has a context, which would be one per message here.
func Interruptible(ctx context.Context, conn *pgconn.PgConn) (undo func() bool) {
	return context.AfterFunc(ctx, func() { _ = conn.Conn().SetDeadline(time.Unix(1, 0)) })
}

// CloseConn ends conn, politely if it still listens, and waits until that is done.
func CloseConn(conn *pgconn.PgConn) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = conn.Close(ctx)
	defer context.AfterFunc(ctx, func() { _ = conn.Conn().Close() })() // a frozen backend does not close its end
	<-conn.CleanupDone()
}

// Query runs one statement with text parameters and returns its rows.
func Query(ctx context.Context, conn *pgconn.PgConn, sql string, args ...string) ([][][]byte, error) {
	res := conn.ExecParams(ctx, sql, Texts(args), nil, nil, nil).Read()
	return res.Rows, res.Err
}

// Texts are parameters as text.
func Texts(args []string) [][]byte {
	params := make([][]byte, len(args))
	for i, a := range args {
		params[i] = []byte(a)
	}
	return params
}

// Run runs statements without parameters.
func Run(ctx context.Context, conn *pgconn.PgConn, sql string) error {
	_, err := conn.Exec(ctx, sql).ReadAll()
	return err
}

// ServerVersion is server_version_num without its minor part: 15, 16, …
func ServerVersion(conn *pgconn.PgConn) int {
	text := conn.ParameterStatus("server_version")
	n := 0
	for n < len(text) && text[n] >= '0' && text[n] <= '9' {
		n++
	}
	v, _ := strconv.Atoi(text[:n])
	return v
}

// Receive reads the next message that is an answer. Errors of PostgreSQL come as messages, not as err.
func Receive(conn *pgconn.PgConn) (pgproto3.BackendMessage, error) {
	for {
		msg, err := conn.ReceiveMessage(context.Background())
		if err != nil {
			return nil, err
		}
		switch msg.(type) {
		case *pgproto3.NoticeResponse, *pgproto3.ParameterStatus, *pgproto3.NotificationResponse:
			continue
		}
		return msg, nil
	}
}

func QuoteIdent(parts ...string) string { return pgx.Identifier(parts).Sanitize() }
