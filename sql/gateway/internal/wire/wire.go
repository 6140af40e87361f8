package wire

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"strconv"
	"strings"
	"unicode/utf8"

	"mtm/internal/mtm"
)

// Messages are appended to a buffer: Begin writes the type and leaves room for the length, End fills it in.
func Begin(b []byte, typ byte) ([]byte, int) {
	return append(b, typ, 0, 0, 0, 0), len(b) + 1
}

func End(b []byte, at int) []byte {
	binary.BigEndian.PutUint32(b[at:], uint32(len(b)-at))
	return b
}

func CString(b []byte, s string) []byte { return append(append(b, s...), 0) }

func AppendParse(b []byte, name, text string) []byte {
	return AppendTypedParse(b, name, text, []byte{0, 0}) // no parameter types
}

// AppendTypedParse appends a Parse that ends with types, the count and the OIDs of the parameters' types.
func AppendTypedParse(b []byte, name, text string, types []byte) []byte {
	b, at := Begin(b, 'P')
	return End(append(CString(CString(b, name), text), types...), at)
}

// AppendBind binds text parameters; results come as text.
func AppendBind(b []byte, portal, name string, params ...string) []byte {
	b, at := Begin(b, 'B')
	b = CString(CString(b, portal), name)
	b = append(b, 0, 0) // all parameters are text
	b = binary.BigEndian.AppendUint16(b, uint16(len(params)))
	for _, p := range params {
		b = binary.BigEndian.AppendUint32(b, uint32(len(p)))
		b = append(b, p...)
	}
	return End(append(b, 0, 0), at)
}

func AppendExecute(b []byte, portal string) []byte {
	b, at := Begin(b, 'E')
	return End(append(CString(b, portal), 0, 0, 0, 0), at) // all rows
}

// AppendClose closes a statement (kind 'S') or portal ('P').
func AppendClose(b []byte, kind byte, name string) []byte {
	b, at := Begin(b, 'C')
	return End(CString(append(b, kind), name), at)
}

func AppendDescribe(b []byte, kind byte, name string) []byte {
	b, at := Begin(b, 'D')
	return End(CString(append(b, kind), name), at)
}

func AppendQuery(b []byte, text string) []byte {
	b, at := Begin(b, 'Q')
	return End(CString(b, text), at)
}

func AppendSync(b []byte) []byte  { return append(b, 'S', 0, 0, 0, 4) }
func AppendFlush(b []byte) []byte { return append(b, 'H', 0, 0, 0, 4) }

func AppendReady(b []byte, status byte) []byte { return append(b, 'Z', 0, 0, 0, 5, status) }

func AppendComplete(b []byte, tag string) []byte {
	b, at := Begin(b, 'C')
	return End(CString(b, tag), at)
}

func AppendParameter(b []byte, name, value string) []byte {
	b, at := Begin(b, 'S')
	return End(CString(CString(b, name), value), at)
}

// AppendError writes e as an ErrorResponse ('E') or NoticeResponse ('N') of the given severity.
func AppendError(b []byte, typ byte, severity string, e *mtm.Error) []byte {
	if raw, ok := e.Err.(RawError); ok && typ == 'E' && severity == "ERROR" {
		return append(b, raw...)
	}
	b, at := Begin(b, typ)
	b = CString(append(b, 'S'), severity)
	b = CString(append(b, 'V'), severity)
	b = CString(append(b, 'C'), e.Code)
	b = CString(append(b, 'M'), clean(e.Msg))
	if e.Detail != "" {
		b = CString(append(b, 'D'), clean(e.Detail))
	}
	if e.Hint != "" {
		b = CString(append(b, 'H'), clean(e.Hint))
	}
	return End(append(b, 0), at)
}

// clean makes s fit for a message: no NUL.
func clean(s string) string {
	if bytes.IndexByte([]byte(s), 0) < 0 {
		return s
	}
	return string(bytes.ReplaceAll([]byte(s), []byte{0}, []byte{'?'}))
}

// Field finds a field of an ErrorResponse's body; empty if it has none.
func Field(body []byte, code byte) string {
	for len(body) > 1 && body[0] != 0 {
		n := bytes.IndexByte(body[1:], 0)
		if n < 0 {
			return ""
		}
		if body[0] == code {
			return string(body[1 : 1+n])
		}
		body = body[n+2:]
	}
	return ""
}

// ParseError turns an ErrorResponse's body into what the rest of mtm understands.
func ParseError(body []byte) *mtm.Error {
	text := func(code byte) string {
		t := Field(body, code)
		if len(t) > maxErrorText {
			t = strings.ToValidUTF8(t[:maxErrorText], "") + "..."
		}
		return t
	}
	return &mtm.Error{Code: Field(body, 'C'), Msg: text('M'), Detail: text('D'), Hint: text('H')}
}

// maxErrorText bounds each text of an error that the rest of mtm is told, in bytes. The client gets PostgreSQL's message whole.
const maxErrorText = 64 << 10

// RawError is the cause of an error of PostgreSQL's own: the whole message, with the fields that mtm.Error has not.
type RawError []byte

func (e RawError) Error() string { return "from PostgreSQL" }

// SetField rewrites an ErrorResponse (a whole message) so that the field has that value; an empty one removes it.
func SetField(msg []byte, code byte, value string) []byte {
	if Field(msg[5:], code) == value {
		return msg
	}
	out, at := Begin(make([]byte, 0, len(msg)+len(value)+2), msg[0])
	for body := msg[5:]; len(body) > 1 && body[0] != 0; {
		old, rest, ok := Cut(body[1:])
		switch {
		case !ok:
			return msg
		case body[0] != code:
			out = append(out, body[:len(old)+2]...)
		case value != "":
			out, value = CString(append(out, code), value), ""
		}
		body = rest
	}
	if value != "" {
		out = CString(append(out, code), value)
	}
	return End(append(out, 0), at)
}

// MapPosition rewrites an ErrorResponse (a whole message) so that its position, if it has one, is what f makes of it.
func MapPosition(msg []byte, f func(int) int) []byte {
	position, err := strconv.Atoi(Field(msg[5:], 'P'))
	if err != nil {
		return msg
	}
	return SetField(msg, 'P', strconv.Itoa(f(position)))
}

// Size is the length of the message that b begins with. b has at least its five bytes of type and length.
func Size(b []byte) int { return 1 + int(binary.BigEndian.Uint32(b[1:])) }

// FirstColumn is the first value of a DataRow (a whole message); empty if that is NULL.
func FirstColumn(msg []byte) string {
	if len(msg) < 11 {
		return ""
	}
	if n := int(int32(binary.BigEndian.Uint32(msg[7:]))); n > 0 && len(msg) >= 11+n {
		return string(msg[11 : 11+n])
	}
	return ""
}

// Characters counts as PostgreSQL counts positions.
func Characters(text string) int { return utf8.RuneCountInString(text) }

// Cut takes a string off the front of a body; ok is false if it is not ended.
func Cut(body []byte) (s, rest []byte, ok bool) {
	i := bytes.IndexByte(body, 0)
	if i < 0 {
		return nil, nil, false
	}
	return body[:i], body[i+1:], true
}

func ProtocolError(msg string) *mtm.Error { return &mtm.Error{Code: mtm.CodeProtocol, Msg: msg} }

// AsError is err as the client is told it; nil if err is.
func AsError(err error) *mtm.Error {
	if err == nil {
		return nil
	}
	if e, ok := errors.AsType[*mtm.Error](err); ok {
		return e
	}
	if errors.Is(err, context.DeadlineExceeded) { // a client's own timeout is a cause of type *mtm.Error
		return &mtm.Error{
			Code: mtm.CodeSerialization, Msg: "a step that mtmd needs for this statement took too long", Err: err,
			Detail: "PostgreSQL is overloaded, or a system catalog is locked.", Hint: "The transaction might succeed if retried.",
		}
	}
	if errors.Is(err, context.Canceled) {
		return &mtm.Error{Code: mtm.CodeQueryCanceled, Msg: "canceling statement due to user request", Err: err}
	}
	return &mtm.Error{Code: "XX000", Msg: err.Error(), Err: err}
}

// ErrLeft ends the login or the session of a client that has left.
var ErrLeft = errors.New("client has left")
