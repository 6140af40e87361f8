package feeds

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"mtm/admin/overview"
	"mtm/coordinator"
	"mtm/daemon/settings"
	"mtm/internal/mtm"
	"mtm/internal/process/logkey"
	"mtm/internal/process/retry"
	"mtm/sql/schema"
	"mtm/sql/statement"
)

const (
	setting schema.Setting = "feeds" // a JSON object of feeds, by slot

	lookEvery   = time.Second
	guardEvery  = 200 * time.Millisecond // while this node has a slot that does not stream from it
	recordPause = 2 * time.Second        // after a failure to record
	stepLimit   = 10 * time.Second       // for a look, with its change of the record
	maxForeign  = 1000                   // names in Keeper.foreign
)

// Config is what a Keeper needs.
type Config struct {
	NodeID     mtm.NodeID
	Settings   *settings.Cluster
	Status     func() *coordinator.Status
	Replicated func(context.Context) ([]schema.Database, error) // the databases beside the home
	Log        *slog.Logger
}

// Keeper watches this node's slots. It is safe for concurrent use.
type Keeper struct {
	cfg      Config
	problems atomic.Pointer[[]overview.Warning]

	mu        sync.Mutex
	here      place
	home      schema.Database
	upgraded  bool                // the next look is the first of this release
	histories map[string]*history // of the slots that are feeds
	foreign   map[string]bool     // the names that were last recorded for another place

	// These are of the last look.
	slots    []slot
	end      mtm.LSN
	settings schema.Settings
	feeds    map[string]feed
}

// New starts no goroutine.
func New(cfg Config) *Keeper {
	return &Keeper{cfg: cfg, here: place{Node: cfg.NodeID}, foreign: map[string]bool{}}
}

// Run watches until ctx ends. upgraded: the node has run an older release until now.
func (k *Keeper) Run(ctx context.Context, upgraded bool) error {
	k.mu.Lock()
	k.upgraded = upgraded
	k.mu.Unlock()
	for failed := (time.Time{}); ; {
		pause := lookEvery
		err := k.step(ctx, func(ctx context.Context) (err error) {
			for name := range k.histories {
				if f := k.feeds[name]; !f.isAt(k.here) || f.Moved {
					pause = guardEvery
				}
			}
			if time.Since(failed) > recordPause {
				if err = k.record(ctx); err != nil {
					failed = time.Now()
				}
			}
			return err
		})
		if err != nil { // other parts report a PostgreSQL that is away, and a node that cannot commit
			k.cfg.Log.Debug("could not keep track of the change feeds", logkey.Error, err)
		}
		if err := retry.Pause(ctx, pause); err != nil {
			return err
		}
	}
}

// step takes a look and runs then, again if another node has changed the record meanwhile.
func (k *Keeper) step(ctx context.Context, then func(context.Context) error) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, stepLimit)
	defer cancel()
	for {
		if err := k.look(ctx); err != nil {
			return err
		}
		err := then(ctx)
		if !errors.Is(err, settings.ErrChanged) && !mtm.SafeToRetry(err) || retry.Pause(ctx, guardEvery) != nil {
			return err
		}
	}
}

// look reads the slots and the record, and ends the streams that this node refuses.
func (k *Keeper) look(ctx context.Context) error {
	slots, end, err := k.readSlots(ctx)
	if err != nil {
		return err
	}
	if err := k.readRecord(); err != nil {
		return err
	}
	before, known := k.end, k.histories
	k.slots, k.end, k.histories = slots, end, map[string]*history{}
	for _, s := range slots {
		if s.database == "" {
			continue
		}
		h := known[s.Name]
		if h == nil {
			h = &history{low: before, high: math.MaxUint64}
		}
		switch k.histories[s.Name] = h; {
		case s.Sender != 0 && k.upgraded && !k.feeds[s.Name].Refused.Has(k.here.Node):
			h.verdict = inherited
		case s.Sender != 0:
			err = errors.Join(err, k.judge(ctx, s, h))
		case s.Confirmed != 0:
			h.low, h.high = min(h.low, s.Confirmed), s.Confirmed
		}
	}
	k.upgraded = false
	k.problems.Store(new(k.warnings()))
	return err
}

func (k *Keeper) readRecord() error {
	k.settings, k.feeds = k.cfg.Settings.Current().Settings, map[string]feed{}
	if text := k.settings[setting]; text != "" {
		if err := json.Unmarshal([]byte(text), &k.feeds); err != nil {
			return fmt.Errorf("read the cluster's setting %s: %w", setting, err)
		}
	}
	for name, f := range k.feeds {
		if f.isAt(k.here) {
			delete(k.foreign, name)
		} else if len(k.foreign) < maxForeign {
			k.foreign[name] = true
		}
	}
	return nil
}

// judge decides on a stream that has begun.
func (k *Keeper) judge(ctx context.Context, s slot, h *history) error {
	command, _ := statement.ParseReplication(s.Command) // without track_activities only the record counts
	e := k.refusal(s.Name, command.Start)
	if e == nil {
		h.verdict = max(h.verdict, accepted)
		return nil
	}
	if h.verdict != rejected && !k.feeds[s.Name].Refused.Has(k.here.Node) {
		k.cfg.Log.Warn("terminating a change feed: "+e.Msg, "hint", e.Hint)
	}
	h.verdict = rejected
	return k.terminate(ctx, s)
}

func (k *Keeper) refusal(name string, start mtm.LSN) *mtm.Error {
	a := arrival{slot: name, here: k.here}
	if h := k.histories[name]; h != nil {
		g := k.generation()
		a.history, a.start, a.end = *h, start, k.end
		a.doubtful = k.foreign[name] || h.low != 0 && g.Members != g.Configured
	}
	return k.feeds[name].refusal(a)
}

func (k *Keeper) generation() mtm.Generation {
	if status := k.cfg.Status(); status != nil {
		return status.Generation
	}
	return mtm.Generation{}
}

// record commits the verdicts, and that slots are gone, on all nodes.
func (k *Keeper) record(ctx context.Context) error {
	for name, h := range k.histories {
		k.feeds[name] = k.feeds[name].settled(k.here, h)
	}
	for name, f := range k.feeds {
		if k.histories[name] == nil {
			k.feeds[name] = f.settled(k.here, nil)
		}
	}
	maps.DeleteFunc(k.feeds, func(_ string, f feed) bool { return len(f.At) == 0 && f.Refused == 0 })
	var text []byte
	if len(k.feeds) > 0 {
		text, _ = json.Marshal(k.feeds) // of strings and numbers
	}
	if string(text) != k.settings[setting] {
		if err := k.cfg.Settings.Change(ctx, k.settings, setting, string(text)); err != nil {
			return err
		}
	}
	for _, h := range k.histories {
		h.verdict = undecided
	}
	return nil
}

// Admit implements gateway.Feeds. A stream is recorded before it begins.
func (k *Keeper) Admit(ctx context.Context, c statement.Replication) (refusal *mtm.Error) {
	err := k.step(ctx, func(ctx context.Context) error {
		h := k.histories[c.Slot]
		if h == nil && slices.ContainsFunc(k.slots, func(s slot) bool { return s.Name == c.Slot }) {
			return nil // it is no feed
		}
		if refusal = k.refusal(c.Slot, c.Start); refusal == nil && h != nil && c.Action == statement.StreamsSlot {
			k.feeds[c.Slot] = k.feeds[c.Slot].settled(k.here, &history{verdict: accepted})
		}
		return k.record(ctx)
	})
	if refusal == nil && err != nil {
		return &mtm.Error{
			Code: mtm.CodeCannotConnect, Msg: fmt.Sprintf("could not record the node of replication slot %q", c.Slot), Detail: err.Error(),
			Hint: "See mtmctl status, and try again.",
		}
	}
	return refusal
}
