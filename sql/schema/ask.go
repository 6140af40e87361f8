package schema

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"fmt"

	"github.com/jackc/pgx/v5"

	"mtm"
	"mtm/internal/base/channel"
	"mtm/internal/base/lockholders"
)

// This file presents the desk of package channel, which mtmd uses itself, by its released names: questions and answers are texts.

// Question is what a session waits to be told.
type Question struct {
	PID   int32 // its PostgreSQL process
	Nonce uint32
	Text  string
	Admin bool // it is neither AskOutcome nor AskLastGID, so the SQL function has checked its caller's rights
}

// The questions.
const (
	AskOutcome = "o" // before a gid: what became of that transaction
	AskLastGID = "l" // the session's last commit
	AskNumbers = "b" // of mtm.reserve_numbers: before the OID of a sequence, a space and how many

	// Of administrators: see admin.sql.
	AskAdd      = "a" // before a node: begin to add it
	AskDrop     = "d" // before a number: begin to drop that node
	AskCheck    = "q" // before a JSON object: begin to compare what its query gives on all nodes
	AskProgress = "j" // what was begun: "r" and how far it is; "d" and its result; "f" or a failure if it has failed

	// These are never asked, because arguments and errors travel whole.
	AskArgument = "n"
	AskMore     = "p"
	AskReport   = "k"
)

// AskNotice is the SQLSTATE of the notice by which a session says, through the gateway, that it asks; the message is AskMessage.
const (
	AskNotice  = channel.BellCode
	AskMessage = channel.BellMessage
)

// MaxQuestions is how many may be open between Look and Answer; the others wait.
const MaxQuestions = channel.MaxOpen

// Desk answers the questions of a database's sessions. It is not safe for concurrent use.
type Desk struct {
	conn  *pgx.Conn
	desk  *channel.Desk
	nonce uint32
	open  map[Question]channel.Request
}

// NewDesk makes a Desk on conn, the session that announced the daemon: nobody asks another.
func NewDesk(conn *pgx.Conn) *Desk {
	return &Desk{conn: conn, desk: channel.NewDesk(conn), open: map[Question]channel.Request{}}
}

// Look returns the questions that it has not returned before. It also ends sessions that keep mtm's tables locked.
func (d *Desk) Look(ctx context.Context) (fresh []Question, err error) {
	if err := lockholders.End(ctx, d.conn, lockholders.Lasting); err != nil {
		return nil, err
	}
	requests, err := d.desk.Look(ctx)
	for _, r := range requests {
		d.nonce++
		q := Question{PID: r.PID, Nonce: d.nonce, Text: questionText(r), Admin: r.Kind != channel.Outcome && r.Kind != channel.LastGID}
		d.open[q], fresh = r, append(fresh, q)
	}
	return fresh, err
}

var questionOf = map[channel.Kind]string{
	channel.Outcome: AskOutcome, channel.LastGID: AskLastGID, channel.Locks: AskLocks, channel.Sessions: AskSessions,
	channel.AddNode: AskAdd, channel.DropNode: AskDrop, channel.CheckQuery: AskCheck, channel.Progress: AskProgress,
}

func questionText(r channel.Request) string {
	var n channel.Reservation
	if r.Kind == channel.Numbers && r.Decode(&n) == nil {
		return fmt.Sprint(AskNumbers, n.Sequence, n.Count)
	}
	var argument string
	if r.Decode(&argument) != nil {
		argument = string(r.Argument)
	}
	return questionOf[r.Kind] + argument
}

// Answer tells q's session text, or NULL if it is "", or raises failure there. It is called once for each question that Look returned;
// who asks no more is told nothing.
func (d *Desk) Answer(ctx context.Context, q Question, text string, failure *mtm.Error) error {
	r, waits := d.open[q]
	if !waits {
		return nil
	}
	delete(d.open, q)
	var value any = text
	switch {
	case failure != nil:
	case r.Kind == channel.Locks, r.Kind == channel.Sessions:
		rows, err := publishedRows(ctx, d.conn, r.Kind)
		if value = (channel.View[json.RawMessage]{Rows: rows, Missing: text}); err != nil {
			failure = &mtm.Error{Code: "55000", Msg: err.Error()}
		}
	case r.Kind == channel.Progress && (text == "" || text[0] == 'f'):
		failure = &mtm.Error{Code: "55000", Msg: "the operation has failed"}
	case r.Kind == channel.Progress:
		value = channel.JobState{Done: text[0] == 'd', Text: text[1:]}
	}
	return d.desk.Answer(ctx, r, value, failure)
}

// rowsMailbox names the mailbox in which the rows of view $1 wait for Answer, which may use another session.
const rowsMailbox = `$1::text || '_' || (SELECT oid FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database())::text`

func publishRows[Row any](ctx context.Context, conn *pgx.Conn, view channel.Kind, rows []Row) error {
	content, err := json.Marshal(rows)
	if err != nil {
		return fmt.Errorf("encode the %s: %w", view, err)
	}
	return inTx(ctx, conn, func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, `SELECT mtm.post(`+rowsMailbox+`, $2)`, string(view), "rows "+hex.EncodeToString(content))
		return err
	})
}

func publishedRows(ctx context.Context, conn *pgx.Conn, view channel.Kind) (rows []json.RawMessage, err error) {
	var content []byte
	err = conn.QueryRow(ctx, `SELECT decode((mtm.read_line(`+rowsMailbox+`, 'rows'))[2], 'hex')`, string(view)).Scan(&content)
	if err == nil && content != nil {
		err = json.Unmarshal(content, &rows)
	}
	return rows, err
}
