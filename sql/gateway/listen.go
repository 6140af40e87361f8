package gateway

import (
	"context"
	"encoding/hex"
	"fmt"
	"strings"
	"unicode/utf8"

	"mtm"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// This file tells the rest of mtm which channels clients listen to. A LISTEN is announced before it runs, so that it counts for all
// nodes when it is answered. PostgreSQL is asked afterwards what came of it, and of what happened out of sight (in DO, for one).

// subscriptions is the channels that the session listens to. session.mu guards it.
type subscriptions struct {
	channels map[string]bool // as far as the other nodes know
	stale    bool            // PostgreSQL is to be asked
}

// announce has the other nodes tell of the channel of a LISTEN that is about to run.
func (s *session) announce(ctx context.Context, st *statement.Statement) *mtm.Error {
	if s.srv.conf.Channels == nil || st.Channel == "" && !st.Has(statement.MayListen) {
		return nil
	}
	s.mu.Lock()
	s.listens.stale = s.listens.stale || st.Has(statement.MayListen)
	known := st.Channel == "" || s.listens.channels[st.Channel] || !s.reads(st.Channel)
	s.mu.Unlock()
	if known {
		return nil
	}
	return s.holdChannel(ctx, st.Channel)
}

// reads reports whether a name means the same in UTF-8 as in the client's encoding; mu is held.
func (s *session) reads(name string) bool {
	return s.params.encoding == "UTF8" || strings.IndexFunc(name, func(r rune) bool { return r >= utf8.RuneSelf }) < 0
}

// maxSessionChannels bounds what one session may listen to: the channels of a node are bounded, and for all its clients.
const maxSessionChannels = 1000

func (s *session) holdChannel(ctx context.Context, channel string) *mtm.Error {
	s.mu.Lock()
	many := len(s.listens.channels) >= maxSessionChannels
	s.mu.Unlock()
	if many {
		return &mtm.Error{Code: "53400", Msg: fmt.Sprintf("too many channels: this session already listens on %d", maxSessionChannels),
			Hint: "UNLISTEN unused channels, or distinguish notifications by payload instead of by channel."}
	}
	if e := s.srv.conf.Channels.Listen(ctx, channel); e != nil {
		return e
	}
	s.mu.Lock()
	if s.listens.channels == nil {
		s.listens.channels = map[string]bool{}
	}
	s.listens.channels[channel] = true
	s.mu.Unlock()
	return nil
}

// relistens: PostgreSQL is to be asked what the session listens to, and it can be; mu is held. For the client's goroutine.
func (s *session) relistens() bool {
	return s.listens.stale && s.tx.status == 'I' && s.queue.syncs == 0 && !s.ext.open && len(s.ext.metas) == 0
}

// relistened makes the list of channels what PostgreSQL says.
func (s *session) relistened(ctx context.Context) error {
	s.mu.Lock()
	s.listens.stale = false
	s.mu.Unlock()
	st, err := s.do(roleRows, injChannels)
	if err != nil || st.err != nil {
		return err
	}
	listens := map[string]bool{}
	for _, word := range strings.Fields(st.value) {
		if name, err := hex.DecodeString(word); err == nil && utf8.Valid(name) {
			listens[string(name)] = true
		}
	}
	var fresh []string
	s.mu.Lock()
	for name := range s.listens.channels {
		if !listens[name] {
			delete(s.listens.channels, name)
			s.srv.conf.Channels.Unlisten(name)
		}
	}
	for name := range listens {
		if !s.listens.channels[name] {
			fresh = append(fresh, name)
		}
	}
	s.mu.Unlock()
	for _, name := range fresh {
		if e := s.holdChannel(ctx, name); e != nil {
			s.out.emit(wire.AppendError(nil, 'N', "WARNING", e))
			return nil
		}
	}
	return nil
}

// listensNoMore: the session ends.
func (s *session) listensNoMore() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name := range s.listens.channels {
		s.srv.conf.Channels.Unlisten(name)
	}
	s.listens.channels = nil
}

// noteListen notes that a command may have changed what the session listens to; mu is held.
func (s *session) noteListen(tag string) {
	switch tag {
	case "LISTEN", "UNLISTEN", "DISCARD ALL":
		s.listens.stale = s.srv.conf.Channels != nil
	}
}

// noteHeard looks at a notification, without type and length: whoever hears one listens, however that came about.
func (s *session) noteHeard(msg []byte) {
	if s.srv.conf.Channels == nil || len(msg) < 4 {
		return
	}
	channel, _, ok := wire.Cut(msg[4:])
	s.mu.Lock()
	if ok && !s.listens.channels[string(channel)] && !s.listens.stale && s.reads(string(channel)) {
		s.listens.stale = true
		if s.tx.status == 'I' && s.queue.syncs == 0 {
			s.wake()
		}
	}
	s.mu.Unlock()
}
