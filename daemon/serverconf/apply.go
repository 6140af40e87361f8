package serverconf

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/admin/overview"
	"mtm/daemon/localpg"
	"mtm/internal/pg/pgconf"
	"mtm/internal/pg/pgpool"
	"mtm/proto/mtmpb"
	"mtm/sql/schema"
)

var causeNotApplied = overview.DeclareCause(overview.Declaration{
	Cause: "setting_not_applied", Page: "postgresql-settings.md#change-postgresqls-settings",
	Excerpt: `"is not as mtmctl config has set it"`,
	Meaning: "A PostgreSQL setting differs from the cluster's value, for example after `ALTER SYSTEM`.",
	Remedy:  "See the reason in `mtmctl config show`, and set or reset the value.",
})

// converge applies the entries that the server has not got yet, and notes the problems.
func (k *Keeper) converge(ctx context.Context) (err error) {
	k.working.Lock()
	defer k.working.Unlock()
	if due := k.due.Swap(false) || len(k.refused) > 0 && time.Since(k.tried) > retryRefused; !due || len(k.entries()) == 0 {
		return nil
	}
	defer func() { k.due.CompareAndSwap(false, err != nil) }()
	ctx, cancel := context.WithTimeout(ctx, applyLimit)
	defer cancel()
	conn, err := k.cfg.Connect(ctx, pgpool.Change)
	if err != nil {
		return err
	}
	defer localpg.CloseNow(conn)
	wanted := k.entries().of(k.cfg.NodeID)
	names := slices.Sorted(maps.Keys(wanted))
	var open entries
	for _, name := range names {
		if k.stored.Load().GetApplied()[name] != wanted[name].GetVersion() {
			open = append(open, wanted[name])
		}
	}
	k.refused, k.tried = map[string]error{}, time.Now()
	if len(open) > 0 && k.apply(ctx, conn, open) != nil { // one that does not suit this machine must not hold up the others
		for _, e := range open {
			if err := k.apply(ctx, conn, entries{e}); err != nil {
				k.refused[e.GetName()] = err
			}
		}
	}
	server, err := pgconf.Read(ctx, conn)
	if err != nil {
		return err
	}
	var problems []overview.Warning
	for _, name := range names {
		if k.problem(server[name], wanted[name]) != "" {
			problems = append(problems, causeNotApplied.New("the setting "+name+" is not as mtmctl config has set it",
				"mtmctl config show says why. Set it again, or reset it."))
		}
	}
	k.problems.Store(&problems)
	return nil
}

// problem says why a setting does not have the value of e, which may be nil.
func (k *Keeper) problem(s pgconf.Setting, e *mtmpb.ConfigEntry) string {
	switch refusal := k.refused[e.GetName()]; {
	case refusal != nil:
		return "refused: " + refusal.Error()
	case e != nil && e.Value != nil && !s.Has(e.Value):
		return fmt.Sprintf("should be '%s': overridden by ALTER SYSTEM, an edit or the command line", e.GetValue())
	}
	return ""
}

func (k *Keeper) apply(ctx context.Context, conn *pgx.Conn, open entries) error {
	server, err := pgconf.Read(ctx, conn)
	if err != nil {
		return err
	}
	if changes := changesOf(server, open); len(changes) > 0 {
		trial, _, err := k.try(ctx, conn, server, changes)
		if err == nil {
			err = trial.Write(ctx, conn)
		}
		if err != nil {
			return err
		}
		k.cfg.Log.Info("changed settings of PostgreSQL", "settings", slices.Sorted(maps.Keys(changes)))
	}
	if err := pgconf.Reload(ctx, conn); err != nil { // also for a file that was written just before a crash
		return err
	}
	return k.store(nil, open)
}

func changesOf(server pgconf.Server, open entries) pgconf.Changes {
	changes := pgconf.Changes{}
	for _, e := range open {
		if !server[e.GetName()].Has(e.Value) {
			changes[e.GetName()] = e.Value
		}
	}
	return changes
}

// try adds init-cluster's checks to the server's own. What fails already does not count, so that one fault can be mended at a time.
func (k *Keeper) try(ctx context.Context, conn *pgx.Conn, server pgconf.Server, changes pgconf.Changes) (trial pgconf.Trial, warnings []string, err error) {
	if trial, err = server.Try(ctx, conn, changes); err != nil {
		return trial, nil, err
	}
	facts, err := schema.ReadMemberFacts(ctx, conn)
	if err != nil {
		return trial, nil, err
	}
	params := schema.CheckParams{Workers: k.cfg.Workers}
	if status := k.cfg.Status(); status != nil {
		params.Nodes = len(status.Generation.Configured.IDs())
	}
	before, next := schema.CheckMember(facts, server.Next(), params), server.With(changes).Next()
	for _, r := range schema.CheckMember(facts, next, params) {
		switch _, named := changes[r.Name]; {
		case slices.Contains(before, r) && !named:
		case r.Severity == schema.Fatal:
			return trial, nil, fmt.Errorf("mtm cannot work with %s", r.Detail)
		default:
			warnings = append(warnings, r.Detail+". "+r.Fix)
		}
	}
	// A server with more origins than room for them does not start, and workers may add theirs until the restart.
	origins := "max_active_replication_origins"
	if next[origins] == "" {
		origins = "max_replication_slots"
	}
	now, _ := strconv.Atoi(server[origins].Value) // the server has checked both
	then, _ := strconv.Atoi(next[origins])
	least := min(now, max(facts.OriginsUsed, facts.OriginsUsed-len(facts.MtmOrigins)+k.cfg.Workers+pgconf.OtherOrigins))
	if _, named := changes[origins]; named && then < least {
		return trial, nil, fmt.Errorf("%s must be at least %d, or PostgreSQL may not start with the replication origins of mtmd's workers", origins, least)
	}
	return trial, warnings, nil
}
