package dmq

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm"
	"mtm/proto"
)

func TestAPeerIsSentOnlyWhatItUnderstands(t *testing.T) {
	a, b, _, _ := pair(t, nil)
	require.Equal(t, proto.Supported(), a.Features(2))
	a.Send(mtm.Message{To: 2, Body: mtm.LockReply{Seq: 1}})
	l := a.link(2)
	l.mu.Lock()
	l.features = 0 // as release 0.1.0 greets
	l.mu.Unlock()
	a.Send(mtm.Message{To: 2, Body: mtm.LockReply{Seq: 2}})
	a.Send(msg(2, 3))
	var got []mtm.Body
	for _, s := range b.sink.waitMessages(t, 2) {
		if s.message.Body != nil {
			got = append(got, s.message.Body)
		}
	}
	require.Equal(t, []mtm.Body{mtm.LockReply{Seq: 1}, msg(2, 3).Body}, got)
}
