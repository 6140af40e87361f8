package login

import (
	"context"
	"crypto"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	_ "crypto/sha512" // registers SHA-384 and SHA-512, which channel binding uses to hash some certificates
	"crypto/subtle"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"strings"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/wire"
)

// In SCRAM (RFC 5802) the client signs its view of its TLS connection. PostgreSQL compares that with its own connection, which is a different
// one. Therefore the gateway checks the client's channel binding itself, and signs the exchange anew as one without binding. For that it needs
// the role's keys from pg_authid, but no password. PostgreSQL still chooses the salt and the nonce, and decides: a wrong proof is translated to
// a wrong proof, so failures are counted, delayed and logged there, and look the same for a role that does not exist.

const (
	scramPlain  = "SCRAM-SHA-256"
	scramPlus   = "SCRAM-SHA-256-PLUS"
	unbound     = "n,," // the GS2 header of a client that does not use channel binding
	couldBind   = "y,," // the GS2 header of a client that supports channel binding, but was not offered it
	boundToCert = "p=tls-server-end-point,,"
)

var errMalformedSCRAM = wire.ProtocolError("malformed SCRAM message")

// bindingHashes are the hash functions of RFC 5929, section 4.1. Ed25519 has none.
var bindingHashes = map[x509.SignatureAlgorithm]crypto.Hash{
	x509.MD5WithRSA: crypto.SHA256, x509.SHA1WithRSA: crypto.SHA256, x509.ECDSAWithSHA1: crypto.SHA256,
	x509.SHA256WithRSA: crypto.SHA256, x509.SHA256WithRSAPSS: crypto.SHA256, x509.ECDSAWithSHA256: crypto.SHA256,
	x509.SHA384WithRSA: crypto.SHA384, x509.SHA384WithRSAPSS: crypto.SHA384, x509.ECDSAWithSHA384: crypto.SHA384,
	x509.SHA512WithRSA: crypto.SHA512, x509.SHA512WithRSAPSS: crypto.SHA512, x509.ECDSAWithSHA512: crypto.SHA512,
}

// channelBinding returns the tls-server-end-point binding data of a server's certificate, or nil if none is defined for the certificate.
func channelBinding(cert *tls.Certificate) []byte {
	if cert == nil || cert.Leaf == nil {
		return nil
	}
	hash, ok := bindingHashes[cert.Leaf.SignatureAlgorithm]
	if !ok {
		return nil
	}
	h := hash.New()
	h.Write(cert.Leaf.Raw)
	return h.Sum(nil)
}

// scramKeys are a role's StoredKey and ServerKey.
type scramKeys struct{ stored, server []byte }

// parseSCRAMKeys parses pg_authid.rolpassword. If that is not a SCRAM secret, it returns random keys, which no proof matches.
func parseSCRAMKeys(secret string) scramKeys {
	if parts := strings.Split(secret, "$"); len(parts) == 3 && parts[0] == scramPlain {
		first, second, _ := strings.Cut(parts[2], ":")
		stored, err1 := base64.StdEncoding.DecodeString(first)
		server, err2 := base64.StdEncoding.DecodeString(second)
		if err1 == nil && err2 == nil && len(stored) == sha256.Size && len(server) == sha256.Size {
			return scramKeys{stored: stored, server: server}
		}
	}
	return scramKeys{stored: []byte(rand.Text()), server: []byte(rand.Text())}
}

func (g *Gate) scramKeysOf(ctx context.Context, user string) (scramKeys, error) {
	var secret string
	err := g.Own.Use(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		return conn.QueryRow(ctx, "SELECT coalesce((SELECT rolpassword FROM pg_authid WHERE rolname = $1::text::name), '')", user).Scan(&secret)
	})
	return parseSCRAMKeys(secret), err
}

// scramBridge translates one SCRAM exchange between a client, which may use channel binding, and PostgreSQL, which sees none. Its methods take
// and return the bodies of messages, and are called in the order of their declaration.
type scramBridge struct {
	keys    scramKeys
	binding []byte // the channel binding data; nil if the client is not offered channel binding

	header string // the GS2 header of the client's first message; empty until that arrives
	// transcript is the start of SCRAM's AuthMessage, which is the same for the client and PostgreSQL: the first message of each.
	transcript string
	// clientSigned is SCRAM's AuthMessage as the client signs it, with the client's channel binding.
	clientSigned string
	// serverSigned is SCRAM's AuthMessage as PostgreSQL sees it: without the channel binding that the client's version may have. The gateway needs it
	// to translate the client's proof, and to verify PostgreSQL's final signature.
	serverSigned string
}

// mechanisms returns the list of SASL mechanisms to offer the client.
func (b *scramBridge) mechanisms() (list []byte) {
	if b.binding != nil {
		list = wire.CString(list, scramPlus)
	}
	return append(wire.CString(list, scramPlain), 0)
}

// clientFirst checks the client's first SCRAM message (SASLInitialResponse), and rewrites it for PostgreSQL as one without channel binding.
func (b *scramBridge) clientFirst(body []byte) ([]byte, *mtm.Error) {
	name, rest, ok := wire.Cut(body)
	if !ok || len(rest) < 4 || int(binary.BigEndian.Uint32(rest)) != len(rest)-4 {
		return nil, errMalformedSCRAM
	}
	mechanism, text := string(name), string(rest[4:])
	switch {
	case mechanism == scramPlus && b.binding != nil && strings.HasPrefix(text, boundToCert):
		b.header = boundToCert
	case mechanism == scramPlain && strings.HasPrefix(text, unbound):
		b.header = unbound
	case mechanism == scramPlain && strings.HasPrefix(text, couldBind) && b.binding == nil:
		b.header = couldBind
	case mechanism == scramPlain && strings.HasPrefix(text, couldBind): // a man in the middle has removed the offer of channel binding
		return nil, &mtm.Error{
			Code: mtm.CodeInvalidAuth, Msg: "SCRAM channel binding negotiation error",
			Detail: "The gateway offered channel binding, and the client, which supports it, did not receive that offer.",
		}
	default:
		return nil, errMalformedSCRAM
	}
	b.transcript = text[len(b.header):]
	out := binary.BigEndian.AppendUint32(wire.CString(nil, scramPlain), uint32(len(unbound)+len(b.transcript)))
	return append(out, unbound+b.transcript...), nil
}

// serverFirst adds PostgreSQL's challenge to the transcript. The client gets the challenge unchanged.
func (b *scramBridge) serverFirst(body []byte) { b.transcript += "," + string(body) }

// clientFinal checks the channel binding in the client's last SCRAM message, and rewrites the message and its proof for PostgreSQL, without binding.
func (b *scramBridge) clientFinal(body []byte) ([]byte, *mtm.Error) {
	signed, encoded, _ := strings.Cut(string(body), ",p=")
	channel, rest, _ := strings.Cut(signed, ",")
	proof, err := base64.StdEncoding.DecodeString(encoded)
	if err != nil || len(proof) != sha256.Size {
		return nil, errMalformedSCRAM
	}
	want := []byte(b.header)
	if b.header == boundToCert {
		want = append(want, b.binding...)
	}
	if channel != "c="+base64.StdEncoding.EncodeToString(want) {
		return nil, &mtm.Error{
			Code: mtm.CodeInvalidAuth, Msg: "SCRAM channel binding check failed",
			Detail: "The client's TLS connection does not end at the gateway.",
		}
	}
	final := "c=" + base64.StdEncoding.EncodeToString([]byte(unbound)) + "," + rest
	b.clientSigned, b.serverSigned = b.transcript+","+signed, b.transcript+","+final
	subtle.XORBytes(proof, proof, sign(b.keys.stored, b.clientSigned)) // proof is now the ClientKey, if the password was right
	subtle.XORBytes(proof, proof, sign(b.keys.stored, b.serverSigned))
	return []byte(final + ",p=" + base64.StdEncoding.EncodeToString(proof)), nil
}

// serverFinal verifies PostgreSQL's final signature, and returns the signature that the client expects instead.
func (b *scramBridge) serverFinal(body []byte) ([]byte, error) {
	verifier := func(signed string) []byte {
		return []byte("v=" + base64.StdEncoding.EncodeToString(sign(b.keys.server, signed)))
	}
	if b.serverSigned == "" || !hmac.Equal(body, verifier(b.serverSigned)) {
		return nil, errors.New("PostgreSQL's SCRAM signature does not fit the role's password")
	}
	return verifier(b.clientSigned), nil
}

func sign(key []byte, text string) []byte {
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(text))
	return mac.Sum(nil)
}
