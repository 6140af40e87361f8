package login

import (
	"testing"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/wire"
)

func FuzzStartup(f *testing.F) {
	f.Add([]byte("\x00\x03\x00\x00user\x00a\x00options\x00-c x=1\x00\x00"))
	f.Fuzz(func(t *testing.T, packet []byte) {
		if len(packet) < 4 {
			return
		}
		st, err := parseStartup(packet)
		if err != nil {
			return
		}
		again, err := parseStartup(st.guarded()[4:])
		if err != nil || again.get("options") == "" {
			t.Fatalf("%q becomes %q: %v", packet, st.guarded(), err)
		}
		st.settings()
	})
}

func FuzzError(f *testing.F) {
	f.Add(wire.AppendError(nil, 'E', "ERROR", &mtm.Error{Code: "42601", Msg: "m", Detail: "d", Hint: "h"})[5:])
	f.Add([]byte("P12\x00\x00"))
	f.Fuzz(func(t *testing.T, body []byte) {
		e := wire.ParseError(body)
		msg, at := wire.Begin(nil, 'E')
		msg = wire.End(append(msg, body...), at)
		wire.MapPosition(msg, func(n int) int { return n + 5 })
		withoutChannelBinding(append(msg, 0, 0, 0, 0))
		round := wire.ParseError(wire.AppendError(nil, 'E', "ERROR", e)[5:])
		if round.Code != e.Code || round.Msg != e.Msg {
			t.Fatalf("%v becomes %v", e, round)
		}
	})
}
