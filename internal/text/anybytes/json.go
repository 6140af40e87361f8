package anybytes

import (
	"bytes"
	"encoding/json"
	"strings"
	"unicode/utf8"
)

// separators undoes the only escapes beyond ASCII that encoding/json writes, which PostgreSQL refuses in SQL_ASCII.
var separators = strings.NewReplacer(`\\`, `\\`, `\u2028`, "\u2028", `\u2029`, "\u2029")

// Marshal is json.Marshal, but writes all bytes of a text as they are, as PostgreSQL's to_json does.
func Marshal(v any) ([]byte, error) {
	data, err := json.Marshal(v)
	if bytes.ContainsRune(data, utf8.RuneError) || bytes.Contains(data, []byte(`\ufffd`)) { // a replaced byte; GOEXPERIMENT=nojsonv2 escapes it
		Hide(&v)
		if data, err = json.Marshal(v); err != nil {
			return nil, err
		}
		data = []byte(restore(string(data)))
	}
	if bytes.Contains(data, []byte(`\u202`)) {
		data = []byte(separators.Replace(string(data)))
	}
	return data, err
}

// Mark precedes an encoded value that is not UTF-8 and goes to another node. It is valid neither in JSON nor in protobuf, so no
// decoder takes the value for UTF-8 and replaces its bytes.
const Mark = 0

// MarshalForPeer is Marshal with a Mark.
func MarshalForPeer(v any) ([]byte, error) {
	data, err := Marshal(v)
	if !utf8.Valid(data) {
		data = append([]byte{Mark}, data...)
	}
	return data, err
}

// Unmarshal is json.Unmarshal, but reads all bytes of a text as they are, and skips a Mark. into is a pointer.
func Unmarshal(data []byte, into any) error {
	return Decode(bytes.TrimPrefix(data, []byte{Mark}), into, json.Unmarshal)
}
