package channel

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
)

// MaxOpen is how many requests may be between Look and Answer. The others wait.
const MaxOpen = 64

// AnswerFunc finds the value that a request's Kind calls for, or an error for its session. The session waits for 5 s.
type AnswerFunc func(context.Context, Request) (any, *mtm.Error)

// Desk receives the requests of a database's sessions, also of those on direct connections. It is not safe for concurrent use.
type Desk struct {
	conn *pgx.Conn
	open int               // requests that Look has returned, and Answer has not been called for
	last map[string]string // the ID of the request that Look has returned last, by the number of its mailbox; nil before the first Look
}

// NewDesk makes a Desk on conn, the session that has announced the daemon: requests are addressed to its process.
func NewDesk(conn *pgx.Conn) *Desk { return &Desk{conn: conn} }

// Look returns the requests that it has not returned before, also together with an error.
func (d *Desk) Look(ctx context.Context) (fresh []Request, err error) {
	if d.last == nil {
		if _, err := d.conn.Exec(ctx, `SELECT mtm.fill_spares()`); err != nil && refusal(err) == nil {
			return nil, fmt.Errorf("set space aside for requests from SQL functions: %w", err)
		}
		d.last = map[string]string{}
	}
	announced, self, err := d.announced(ctx)
	if err != nil {
		return nil, fmt.Errorf("poll for requests from SQL functions: %w", err)
	}
	for _, at := range announced {
		if d.open >= MaxOpen || d.last[at.number] == at.id {
			continue
		}
		r, err := Fetch(ctx, d.conn, at, self)
		if err != nil {
			return fresh, err
		}
		if r != nil {
			fresh, d.last[at.number] = append(fresh, *r), at.id
			d.open++
		}
	}
	return fresh, nil
}

func (d *Desk) announced(ctx context.Context) (all []Address, self Receiver, err error) {
	rows, err := d.conn.Query(ctx, `SELECT pid, substr(application_name, 5), pg_backend_pid()
		FROM pg_stat_activity WHERE application_name LIKE 'mtm?%' AND pid IS NOT NULL AND datname = current_database() ORDER BY pid`)
	if err != nil {
		return nil, 0, err
	}
	var pid int32
	var text string
	_, err = pgx.ForEachRow(rows, []any{&pid, &text, &self}, func() error {
		if at, ok := ParseAddress(pid, text); ok {
			all = append(all, at)
		}
		return nil
	})
	return all, self, err
}

// reply is what mtm.ask reads.
type reply struct {
	Value any         `json:"value,omitempty"`
	Error *replyError `json:"error,omitempty"`
}

type replyError struct {
	Code   string `json:"code"`
	Msg    string `json:"msg"`
	Detail string `json:"detail"`
	Hint   string `json:"hint"`
}

// Answer gives r's session the value, or raises failure there if that is not nil. It is called once for each request that Look has returned.
// An answer that cannot be written, as on a full disk, is replaced by that error, or else left out: Answer fails only if the Desk's session does.
func (d *Desk) Answer(ctx context.Context, r Request, value any, failure *mtm.Error) error {
	d.open--
	err := d.write(ctx, r, value, failure)
	if failure = refusal(err); failure != nil {
		err = d.write(ctx, r, nil, failure)
	}
	if refusal(err) != nil {
		return nil
	}
	return err
}

func (d *Desk) write(ctx context.Context, r Request, value any, failure *mtm.Error) error {
	answer := reply{Value: value}
	if failure != nil {
		answer = reply{Error: &replyError{failure.Code, failure.Msg, failure.Detail, failure.Hint}}
	}
	content, err := encode(answer)
	if err != nil {
		return err
	}
	if d.conn.PgConn().ParameterStatus("server_encoding") != "SQL_ASCII" { // the text may be from a database that allows any bytes
		content = bytes.ToValidUTF8(content, []byte("?"))
	}
	m := r.Mailbox()
	return m.post(ctx, d.conn, m.line(0, content))
}

// refusal returns err as an error for a session if it has left the Desk's own session intact, and otherwise nil.
func refusal(err error) *mtm.Error {
	if pg, is := errors.AsType[*pgconn.PgError](err); is && pg.SeverityUnlocalized == "ERROR" {
		return &mtm.Error{Code: pg.Code, Msg: "mtmd could not write its answer: " + pg.Message, Hint: "Try again, or ask another node."}
	}
	e, _ := errors.AsType[*mtm.Error](err)
	return e
}
