// Package listen tells the rest of mtm which channels a client listens to. A LISTEN is announced before it runs, so that it counts for all
// nodes when it is answered. PostgreSQL is asked afterwards what came of it, and of what happened out of sight, such as in DO.
package listen

import (
	"context"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"unicode/utf8"

	"mtm"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// Channels has the other nodes tell what this node's clients LISTEN to.
type Channels interface {
	// Listen is called before a LISTEN. It returns when notifications of the other nodes come in, or could come for a good while;
	// an error refuses the LISTEN. nil is undone by one Unlisten.
	Listen(ctx context.Context, channel string) *mtm.Error
	Unlisten(channel string)
}

// MaxChannels bounds what one session may listen to: the channels of a node are bounded, and for all its clients.
const MaxChannels = 1000

var listed = plan.Declare("channels", "SELECT pg_catalog.string_agg(pg_catalog.encode(pg_catalog.convert_to(c, 'UTF8'), 'hex'), ' ') "+
	"FROM (SELECT pg_catalog.pg_listening_channels() LIMIT "+strconv.Itoa(2*MaxChannels)+") AS l (c)")

// Feature is the subscriptions of one session.
type Feature struct {
	plan.Passive
	Channels Channels

	stale atomic.Bool // PostgreSQL is to be asked
	utf8  atomic.Bool // that is the client's encoding

	mu   sync.Mutex
	held map[string]bool // as far as the other nodes know
}

// lacks reports whether the other nodes do not know of a channel, and its name means the same in UTF-8 as in the client's encoding.
func (f *Feature) lacks(channel string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return !f.held[channel] && (f.utf8.Load() || !strings.ContainsFunc(channel, func(r rune) bool { return r >= utf8.RuneSelf }))
}

// Statement implements plan.Feature.
func (f *Feature) Statement(p *plan.Plan) {
	if p.Channel != "" || p.State.Facts(p.Statement.Statement).Runs(statement.Listens) {
		f.stale.Store(true)
	}
	if channel := p.Channel; channel != "" && f.lacks(channel) {
		p.Early = func(ctx context.Context, _ plan.Conn) *mtm.Error { return f.hold(ctx, channel) }
	}
}

// Observe implements plan.Feature. A session that gets a notification listens, however that came about.
func (f *Feature) Observe(e plan.Event) {
	if e.Kind == plan.Completed && (e.Text == "LISTEN" || e.Text == "UNLISTEN" || e.Text == "DISCARD ALL") || e.Kind == plan.Notified && f.lacks(e.Text) {
		f.stale.Store(true)
	}
}

// Chore implements plan.Feature.
func (f *Feature) Chore(s *plan.State, at plan.Moment) plan.Job {
	if f.utf8.Store(s.Settings.Encoding == "UTF8"); at == plan.BetweenRequests && s.Status == plan.Idle && f.stale.Swap(false) {
		return f.refresh
	}
	return nil
}

func (f *Feature) hold(ctx context.Context, channel string) *mtm.Error {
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

// refresh makes the list of channels what PostgreSQL says.
func (f *Feature) refresh(ctx context.Context, c plan.Conn) *mtm.Error {
	answer, e := c.Ask(listed)
	if e != nil {
		return e
	}
	listens := map[string]bool{}
	for word := range strings.FieldsSeq(answer) {
		if name, err := hex.DecodeString(word); err == nil && utf8.Valid(name) {
			listens[string(name)] = true
		}
	}
	f.keep(listens)
	for name := range listens {
		if e := f.hold(ctx, name); e != nil {
			c.Warn(e)
			break
		}
	}
	return nil
}

// keep gives up all other channels.
func (f *Feature) keep(channels map[string]bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for name := range f.held {
		if !channels[name] {
			delete(f.held, name)
			f.Channels.Unlisten(name)
		}
	}
}

// Close is for the end of the session.
func (f *Feature) Close() { f.keep(nil) }
