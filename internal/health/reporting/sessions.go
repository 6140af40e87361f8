package reporting

import (
	"context"
	"crypto/tls"
	"fmt"
	"strings"
	"time"

	"mtm"
	"mtm/internal/base/pgpool"
	"mtm/internal/node/localpg"
	"mtm/sql/gateway"
	"mtm/sql/schema"
)

// This file answers the view mtm.sessions with the gateway's list of clients. It works only while somebody reads the view.

// sessionsLimit bounds an answer; the reader waits a little longer.
const sessionsLimit = 4 * time.Second

// sessionView publishes for one reader at a time, so that it needs one connection. Readers that wait meanwhile share the next list.
type sessionView struct {
	list    func() []gateway.OpenSession
	connect localpg.ConnectFunc
	turn    chan struct{} // who has put a value in owns listed
	listed  time.Time     // when the list that was published last was taken
}

// AnsweringSessions returns a function that answers schema.AskSessions from list, and passes every other question to next.
func AnsweringSessions(list func() []gateway.OpenSession, connect localpg.ConnectFunc, next AnswerFunc) AnswerFunc {
	v := &sessionView{list: list, connect: connect, turn: make(chan struct{}, 1)}
	return func(ctx context.Context, q schema.Question) (string, *mtm.Error) {
		if q.Text != schema.AskSessions || !q.Admin {
			return next(ctx, q)
		}
		if err := v.publish(ctx); err != nil {
			return "", &mtm.Error{Code: "55000", Msg: "could not list the gateway's sessions: " + err.Error()}
		}
		return "", nil
	}
}

// publish fills mtm.sessions with a list that is taken after the call.
func (v *sessionView) publish(ctx context.Context) error {
	asked := time.Now()
	ctx, cancel := context.WithTimeout(ctx, sessionsLimit)
	defer cancel()
	select {
	case v.turn <- struct{}{}:
		defer func() { <-v.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if v.listed.After(asked) {
		return nil
	}
	conn, err := v.connect(ctx, pgpool.Sessions)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }()
	listed := time.Now()
	var rows []schema.Session
	for _, s := range v.list() {
		rows = append(rows, sessionRow(s))
	}
	if err := schema.PublishSessions(ctx, conn, rows); err != nil {
		return err
	}
	v.listed = listed
	return nil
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
