// Package serverconf brings this node's PostgreSQL to the settings that mtmctl config has given the cluster.
//
// Values may be secret, so they never enter a table or the WAL. Each node keeps all entries in its journal, and exchanges them with the members
// whenever they or the generation change. A node tries an entry itself before it applies it, and applies it once: a later change by hand is
// reported, and not undone.
package serverconf

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"mtm/admin"
	"mtm/admin/overview"
	"mtm/coordinator"
	"mtm/coordinator/journal"
	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/internal/process/retry"
	"mtm/proto/mtmpb"
)

var (
	taskApply    = retry.Task{Failure: "could not apply the settings of mtmctl config", Hint: retry.SeePostgres, Level: slog.LevelDebug}
	taskExchange = retry.Task{Failure: "could not exchange the settings of mtmctl config", Hint: "See the log of that node.", Level: slog.LevelDebug}
)

const (
	stateKey = "server-config"

	lookEvery     = time.Second
	retryRefused  = time.Minute
	exchangeLimit = 3 * time.Second // with one node
	applyLimit    = time.Minute
)

// Config is what a Keeper needs.
type Config struct {
	NodeID  mtm.NodeID
	Workers int // max_workers
	Journal *journal.Journal
	Status  func() *coordinator.Status
	Dial    admin.Dialer
	Connect localpg.ConnectFunc
	Log     *slog.Logger
}

// Keeper is safe for concurrent use.
type Keeper struct {
	cfg      Config
	due      atomic.Bool // the entries or the server have changed
	problems atomic.Pointer[[]overview.Warning]

	storing sync.Mutex
	stored  atomic.Pointer[mtmpb.StoredConfig] // nil until Run has read it; never changed

	working sync.Mutex       // held while PostgreSQL is used
	refused map[string]error // by name
	tried   time.Time
}

// New makes a Keeper. It starts no goroutine.
func New(cfg Config) *Keeper { return &Keeper{cfg: cfg} }

// Reloaded tells that the server has read its files.
func (k *Keeper) Reloaded() { k.due.Store(true) }

// PerNode reports whether some node has a value of its own on purpose.
func (k *Keeper) PerNode(name string) bool {
	return slices.ContainsFunc(k.entries(), func(e *mtmpb.ConfigEntry) bool { return e.GetName() == name && e.GetNode() != 0 && e.Value != nil })
}

// Problems names the settings in which the server is not as it should be. It gives no values.
func (k *Keeper) Problems() []overview.Warning {
	if all := k.problems.Load(); all != nil {
		return *all
	}
	return nil
}

func (k *Keeper) entries() entries { return k.stored.Load().GetEntries() }

// Run exchanges and applies entries until ctx ends. Without a change it asks nobody.
func (k *Keeper) Run(ctx context.Context) error {
	stored := &mtmpb.StoredConfig{}
	data, err := k.cfg.Journal.Get(stateKey)
	if err == nil {
		err = proto.Unmarshal(data, stored)
	}
	if err != nil {
		return fmt.Errorf("read the settings of mtmctl config from the journal: %w", err)
	}
	k.stored.Store(stored)
	k.due.Store(true)
	told := map[mtm.NodeID]exchange{}
	for {
		k.spread(ctx, told)
		if err := k.converge(ctx); err != nil && ctx.Err() == nil {
			taskApply.Failed(k.cfg.Log, err)
		}
		if err := retry.Pause(ctx, lookEvery); err != nil {
			return err
		}
	}
}

// exchange is the last one with a node.
type exchange struct {
	generation uint64
	entries    entries
}

func (k *Keeper) spread(ctx context.Context, told map[mtm.NodeID]exchange) {
	status := k.cfg.Status()
	if status == nil {
		return
	}
	for _, id := range status.Generation.Members.Without(k.cfg.NodeID).IDs() {
		now := exchange{status.Generation.Num, k.entries()}
		last, met := told[id]
		if !status.Connected.Has(id) || met && slices.Equal(last.entries, now.entries) && (last.generation == now.generation || len(now.entries) == 0) {
			continue
		}
		if err := k.exchangeWith(ctx, id); err == nil {
			told[id] = now
		} else if ctx.Err() == nil && !errors.Is(err, admin.ErrNotReachable) { // status names a lost link already
			taskExchange.Failed(k.cfg.Log, fmt.Errorf("node %d: %w", id, err))
		}
	}
}

func (k *Keeper) exchangeWith(ctx context.Context, id mtm.NodeID) error {
	theirs, err := admin.Ask(ctx, k.cfg.Dial, id, exchangeLimit, func(ctx context.Context, conn *admin.Conn) (entries, error) {
		return conn.ExchangeConfig(ctx, k.entries())
	})
	if err != nil {
		return err
	}
	return k.store(theirs, nil)
}

// store adds entries, and notes those that the server has got.
func (k *Keeper) store(more, applied entries) error {
	k.storing.Lock()
	defer k.storing.Unlock()
	old := k.stored.Load()
	if old == nil {
		return admin.ErrNotRunning
	}
	all, err := k.entries().merge(more)
	changed := !slices.Equal(all, k.entries())
	if err != nil || !changed && len(applied) == 0 {
		return err
	}
	next := &mtmpb.StoredConfig{Entries: all, Applied: map[string]uint64{}}
	maps.Copy(next.Applied, old.GetApplied())
	for _, e := range applied {
		next.Applied[e.GetName()] = e.GetVersion()
	}
	data, err := proto.Marshal(next)
	if err == nil {
		err = k.cfg.Journal.Put(stateKey, data)
	}
	if err != nil {
		return err
	}
	if k.stored.Store(next); changed {
		k.due.Store(true)
	}
	return nil
}
