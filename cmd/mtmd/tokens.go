package main

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"strconv"
	"strings"
	"sync/atomic"

	"mtm/internal/mtm"
)

// tokens are what the gateway proves to capture by that a message in the stream of changes is its own. They live as long as the process:
// what an earlier one left prepared and did not journal is rolled back anyway.
type tokens struct {
	key   [32]byte
	given atomic.Uint64
}

func newTokens() *tokens {
	t := &tokens{}
	_, _ = rand.Read(t.key[:]) // it never fails
	return t
}

// give makes a new token, with its secret.
func (t *tokens) give() string {
	number := strconv.FormatUint(t.given.Add(1), 10)
	return t.withSecret(number)
}

// proves reports whether proof was made for this use, from a token that give made.
func (t *tokens) proves(proof, use string) bool {
	rest, ours := strings.CutPrefix(proof, mtm.TokenPrefix)
	number, digest, _ := strings.Cut(rest, "-")
	want := sha256.Sum256([]byte(t.withSecret(number) + use))
	return ours && hmac.Equal([]byte(digest), hex.AppendEncode(nil, want[:]))
}

func (t *tokens) withSecret(number string) string {
	mac := hmac.New(sha256.New, t.key[:])
	mac.Write([]byte(number))
	return mtm.TokenPrefix + number + "- " + hex.EncodeToString(mac.Sum(nil)[:16])
}
