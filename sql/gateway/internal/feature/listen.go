package feature

import (
	"context"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"unicode/utf8"

	"mtm/internal/mtm"
	"mtm/sql/gateway/api"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// This file reports to the rest of mtm which channels a client listens to. A LISTEN is reported before it runs, so that it is in effect for
// all nodes when the client gets its answer. Afterwards it asks PostgreSQL for the session's actual channels, which also reveals a
// LISTEN that the gateway did not see, such as one in DO.

// MaxChannels limits the channels that one session may listen to, because all clients of a node share a limited number of channels.
const MaxChannels = 1000

var listed = plan.Declare("channels", "SELECT pg_catalog.string_agg(pg_catalog.encode(pg_catalog.convert_to(c, "+plan.TextEncoding+"), 'hex'), ' ') "+
	"FROM (SELECT pg_catalog.pg_listening_channels() LIMIT "+strconv.Itoa(2*MaxChannels)+") AS l (c)")

// Listen has the other nodes forward their NOTIFY messages for the channels that one session listens to in PostgreSQL.
type Listen struct {
	plan.Passive
	Channels api.Channels
	Evict    func(*mtm.Error) // ends the session

	stale atomic.Bool // the session's channels may have changed, and must be read from PostgreSQL
	// utf8 is set if the client's encoding is UTF-8. Otherwise a non-ASCII channel name cannot be taken from the client's text, and is read from
	// PostgreSQL afterwards.
	utf8 atomic.Bool

	mu   sync.Mutex
	held map[string]bool // the channels that the session has subscribed to by Channels.Listen
}

// lacks reports whether the session has yet to subscribe to the other nodes' notifications on channel. It is false for a non-ASCII name unless the
// client uses UTF-8, because the name may then differ between the two encodings.
func (f *Listen) lacks(channel string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return !f.held[channel] && (f.utf8.Load() || !strings.ContainsFunc(channel, func(r rune) bool { return r >= utf8.RuneSelf }))
}

// Statement implements plan.Feature.
func (f *Listen) Statement(p *plan.Plan) {
	if p.Channel != "" || p.Facts().Runs(statement.Listens) {
		f.stale.Store(true)
	}
	if channel := p.Channel; channel != "" && f.lacks(channel) {
		p.Early = func(ctx context.Context, _ plan.Conn) *mtm.Error { return f.hold(ctx, channel) }
	}
	if f.stale.Load() && p.Finally == nil { // so that a LISTEN in DO, too, is in effect when the client has its answer
		p.Finally = f.refreshIfIdle
	}
}

// Observe implements plan.Feature. It notes when the session's channels may have changed. A notification on an unknown channel shows that the
// session has begun to listen in a way that the gateway did not see.
func (f *Listen) Observe(e plan.Event) {
	if e.Kind == plan.Completed && (e.Text == "LISTEN" || e.Text == "UNLISTEN" || e.Text == "DISCARD ALL") || e.Kind == plan.Notified && f.lacks(e.Text) {
		f.stale.Store(true)
	}
}

// Chore implements plan.Feature.
func (f *Listen) Chore(s *plan.State, at plan.Moment) plan.Job {
	if f.utf8.Store(s.Settings.Encoding == "UTF8"); at == plan.BetweenRequests && s.Status == plan.Idle && f.stale.Swap(false) {
		return f.refresh
	}
	return nil
}

func (f *Listen) refreshIfIdle(ctx context.Context, c plan.Conn) *mtm.Error {
	if c.State().Status == plan.Idle && f.stale.Swap(false) && f.refresh(ctx, c) != nil {
		f.stale.Store(true) // the request has succeeded, so Chore tries again
	}
	return nil
}

// HoldsAny reports whether the session has subscribed to one of channels.
func (f *Listen) HoldsAny(channels map[string]bool) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	for name := range f.held {
		if channels[name] {
			return true
		}
	}
	return false
}

func (f *Listen) hold(ctx context.Context, channel string) *mtm.Error {
	f.mu.Lock()
	has, many := f.held[channel], len(f.held) >= MaxChannels
	f.mu.Unlock()
	switch {
	case has:
		return nil
	case many:
		return &mtm.Error{Code: "53400", Msg: fmt.Sprintf("too many channels: this session already listens on %d", MaxChannels),
			Hint: "UNLISTEN unused channels, or distinguish notifications by payload instead of by channel."}
	}
	if e := f.Channels.Listen(ctx, channel); e != nil {
		return e
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.held == nil {
		f.held = map[string]bool{}
	}
	f.held[channel] = true
	return nil
}

// refresh reads the session's channels from PostgreSQL, and subscribes and unsubscribes to match them.
func (f *Listen) refresh(ctx context.Context, c plan.Conn) *mtm.Error {
	answer, e := c.Ask(listed)
	if e != nil {
		return e
	}
	listens := map[string]bool{}
	for word := range strings.FieldsSeq(answer) {
		if name, err := hex.DecodeString(word); err == nil {
			listens[string(name)] = true
		}
	}
	f.keep(listens)
	for name := range listens {
		if e := f.hold(ctx, name); e != nil {
			f.Evict(e) // it listens in PostgreSQL, and would miss the other nodes' notifications
			break
		}
	}
	return nil
}

// keep unsubscribes from every channel that is not in channels.
func (f *Listen) keep(channels map[string]bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for name := range f.held {
		if !channels[name] {
			delete(f.held, name)
			f.Channels.Unlisten(name)
		}
	}
}

// Close unsubscribes from all channels, at the end of the session.
func (f *Listen) Close() { f.keep(nil) }
