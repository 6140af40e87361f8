package channel

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
	"mtm/internal/text/anybytes"
)

// MaxContent is the most bytes of JSON in a line. mtm.request has the same bound.
const MaxContent = 64 << 20

// Mailbox is a file from which a process reads what mtmd tells it.
type Mailbox struct {
	Name string
	PID  int32
	ID   string // without spaces

	request string // if set, nothing is written once that mailbox has another request
}

// Signals is a superuser's session that several goroutines share.
type Signals interface {
	// Use runs f with the session, for a bounded time.
	Use(ctx context.Context, f func(context.Context, *pgx.Conn) error) error
	// Lock holds an advisory lock in it until unlock is called.
	Lock(ctx context.Context, key int64) (unlock func(), err error)
}

// Put writes value as the answer.
func (m Mailbox) Put(s Signals, value any) error {
	content, err := encode(value)
	if err != nil {
		return err
	}
	return m.postBy(s, m.line(0, content))
}

// PutWithGate writes value with a closed gate, at which the process waits until open is called. open is nil unless the gate was closed, and
// must otherwise be called even after an error, since the line may have been written.
func (m Mailbox) PutWithGate(ctx context.Context, s Signals, value any) (open func(), err error) {
	content, err := encode(value)
	if err != nil {
		return nil, err
	}
	gate := 1 + rand.Int64N(math.MaxInt64)
	if open, err = s.Lock(ctx, gate); err != nil {
		return nil, fmt.Errorf("take the lock for which an SQL function waits: %w", err)
	}
	return open, m.postBy(s, m.line(gate, content))
}

// Clear removes the line. The file keeps its block, which a full disk might not give back.
func (m Mailbox) Clear(s Signals) error { return m.postBy(s, " ") }

func encode(value any) ([]byte, error) {
	content, err := anybytes.Marshal(value)
	if err != nil {
		return nil, fmt.Errorf("encode the answer to an SQL function: %w", err)
	}
	if len(content) > MaxContent {
		return nil, &mtm.Error{Code: "54000", Msg: "mtmd's answer is longer than 64 MiB"}
	}
	return content, nil
}

// asker is the first two fields of a line.
func (m Mailbox) asker() string { return fmt.Sprint(m.PID, " ", m.ID) }

func (m Mailbox) line(gate int64, content []byte) string {
	return fmt.Sprintf("%s %d %x", m.asker(), gate, content)
}

// postBy takes no context: a cancelled query would end the session, and with it the signals to other processes.
func (m Mailbox) postBy(s Signals, line string) error {
	return s.Use(context.Background(), func(ctx context.Context, conn *pgx.Conn) error { return m.post(ctx, conn, line) })
}

// post keeps a late answer from replacing that of the process's next request.
func (m Mailbox) post(ctx context.Context, conn *pgx.Conn, line string) error {
	_, err := conn.Exec(ctx, `SELECT mtm.post($1, $2) WHERE $3 = '' OR mtm.has_line($3, $4)`, m.Name, line, m.request, m.asker())
	if err != nil {
		return fmt.Errorf("write to the mailbox of an SQL function: %w", err)
	}
	return nil
}
