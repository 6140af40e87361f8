package reporting

import (
	"context"
	"crypto/tls"
	"fmt"
	"strings"

	"mtm/internal/mtm"
	"mtm/sql/channel"
	"mtm/sql/gateway"
	"mtm/sql/schema"
)

// This file answers the view mtm.sessions with the gateway's list of clients. It works only while somebody reads the view.

// AnsweringSessions returns a function that answers channel.Sessions from list, and passes every other request to next.
func AnsweringSessions(list func() []gateway.OpenSession, next channel.AnswerFunc) channel.AnswerFunc {
	return func(ctx context.Context, r channel.Request) (any, *mtm.Error) {
		if r.Kind != channel.Sessions {
			return next(ctx, r)
		}
		var view channel.View[schema.Session]
		for _, s := range list() {
			view.Rows = append(view.Rows, sessionRow(s))
		}
		return view, nil
	}
}

func sessionRow(s gateway.OpenSession) schema.Session {
	row := schema.Session{
		PID: s.PID, ClientAddr: s.Client.Addr.Addr(), ClientPort: s.Client.Addr.Port(), ViaNode: s.Client.Via,
		ClientDN: printable(s.Subject), HBALine: s.RuleLine,
	}
	if state := s.Client.TLS; state != nil {
		row.SSL, row.SSLCipher = true, tls.CipherSuiteName(state.Cipher)
		row.SSLVersion = strings.Replace(tls.VersionName(state.Version), " ", "v", 1) // TLSv1.3, as in pg_stat_ssl
	}
	return row
}

// printable escapes the bytes of a distinguished name that are not printable ASCII, as RFC 4514 allows.
func printable(name string) string {
	var out []byte
	for _, b := range []byte(name) {
		if b < ' ' || b > '~' {
			out = fmt.Appendf(out, `\%02X`, b)
		} else {
			out = append(out, b)
		}
	}
	return string(out)
}
