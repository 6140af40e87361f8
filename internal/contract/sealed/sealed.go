// Package sealed decrypts the rows of mtm.said, which mtm.seal has encrypted against other readers of logical decoding.
//
// The key stream is the KDF of ANSI X9.63 with SHA-512, and a random nonce as its shared information. It gives secrecy only: a row is
// authentic because nobody else can write the table.
package sealed

import (
	"bytes"
	"crypto/sha512"
	"crypto/subtle"
	"encoding/base64"
	"encoding/binary"
	"slices"
)

// Prefix precedes the prefix of an encrypted row, and has the number of the format.
const Prefix = "sealed1:"

const (
	nonceSize   = 16
	counterSize = 4
	minPadding  = 8 // zeros, which no text has
)

// Open gives the text of a row's content, in UTF-8. It is not ok if the content is malformed, or was sealed with another key.
func Open(key, content []byte) (text []byte, ok bool) {
	raw, err := base64.StdEncoding.AppendDecode(nil, content)
	if err != nil || len(raw)%sha512.Size != nonceSize {
		return nil, false
	}
	input, padded := slices.Concat(key, make([]byte, counterSize), raw[:nonceSize]), raw[nonceSize:]
	var counter uint32
	for block := range slices.Chunk(padded, sha512.Size) {
		counter++
		binary.BigEndian.PutUint32(input[len(key):], counter)
		stream := sha512.Sum512(input)
		subtle.XORBytes(block, block, stream[:])
	}
	if text = bytes.TrimRight(padded, "\x00"); len(padded)-len(text) < minPadding {
		return nil, false
	}
	return text, true
}
