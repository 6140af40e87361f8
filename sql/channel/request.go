package channel

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"regexp"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
	"mtm/internal/text/anybytes"
)

// The notices by which a process calls its gateway, which keeps them from the client.
const (
	// BellCode is the SQLSTATE, and BellMessage the text, of the notice that the process has a request for the Desk.
	BellCode    = "MTM01"
	BellMessage = "mtm.ask"
	// RequestCode is the SQLSTATE of a notice with the Address of a request for the gateway. Any other text ends the request.
	RequestCode = "MTM04"
	// ReportCode is the SQLSTATE of the notice by which a procedure's hook asks for the next line of its Mailbox.
	ReportCode = "MTM03"
)

// Address is where a process claims to have a request.
type Address struct {
	PID    int32
	number string // in the names of the process's mailboxes
	id     string
}

var addressText = regexp.MustCompile(`^([0-9]{1,9}) ([-0-9a-f]{36})$`)

// ParseAddress reads what process pid has announced.
func ParseAddress(pid int32, text string) (_ Address, ok bool) {
	parts := addressText.FindStringSubmatch(text)
	if parts == nil {
		return Address{}, false
	}
	return Address{PID: pid, number: parts[1], id: parts[2]}, true
}

// Mailbox is where the process waits for its answer.
func (a Address) Mailbox() Mailbox {
	return Mailbox{Name: "answer_" + a.number, PID: a.PID, ID: a.id, request: "request_" + a.number}
}

// Receiver says whom a request is for: the PostgreSQL process of a Desk, or Gateway.
type Receiver int32

// Gateway is the gateway of the asking session.
const Gateway Receiver = 0

// Request is what one of mtm's SQL functions has sent. That function has checked the client's rights.
type Request struct {
	Address  `json:"-"`
	Kind     Kind            `json:"kind"`
	Argument json.RawMessage `json:"argument"`
}

// Fetch returns the request at an address, or nil if its process has none there for that receiver. conn is a superuser's.
func Fetch(ctx context.Context, conn *pgx.Conn, at Address, to Receiver) (*Request, error) {
	var digits *string
	m := at.Mailbox()
	err := conn.QueryRow(ctx, `SELECT (mtm.read_line($1, $2))[4]`, m.request, fmt.Sprint(m.asker(), " ", to)).Scan(&digits)
	if err != nil {
		return nil, fmt.Errorf("read the request of an SQL function: %w", err)
	}
	if digits == nil {
		return nil, nil
	}
	r := &Request{Address: at}
	content, err := hex.DecodeString(*digits)
	if err != nil || anybytes.Unmarshal(content, r) != nil { // the process has replaced it during the read
		return nil, nil //nolint:nilerr // it has no request there any more
	}
	return r, nil
}

// Decode reads the argument into what into points to.
func (r Request) Decode(into any) *mtm.Error {
	if err := anybytes.Unmarshal(r.Argument, into); err != nil {
		return &mtm.Error{Code: "22023", Msg: "could not read the argument of the request " + string(r.Kind), Err: err}
	}
	return nil
}
