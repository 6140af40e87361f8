package pgmonitor

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/admin/overview"
	"mtm/internal/pg/pgconf"
	"mtm/sql/schema"
)

// recheckEvery is how often the prerequisites are checked without a reload: others may use up slots and senders.
const recheckEvery = 30 * time.Second

// settingsLook is the server's settings, which are read again only after it has loaded its files.
type settingsLook struct {
	loaded, checked time.Time
	now, next       map[string]string
	results         pgconf.Results
	pending         []string
}

func readSettings(ctx context.Context, conn *pgx.Conn, loaded time.Time) (*settingsLook, error) {
	server, err := pgconf.Read(ctx, conn)
	if err != nil {
		return nil, err
	}
	look := &settingsLook{loaded: loaded, now: server.Now(), next: server.Next()}
	look.pending = slices.DeleteFunc(slices.Sorted(maps.Keys(server)), func(name string) bool { return !server[name].Pending })
	look.results, err = server.Results(ctx, conn)
	return look, err
}

// lookAtSettings watches what init-cluster requires, now and after the next restart.
func (mon *Monitor) lookAtSettings(ctx context.Context, conn *pgx.Conn) (err error) {
	var loaded time.Time
	if err := conn.QueryRow(ctx, "SELECT pg_conf_load_time()").Scan(&loaded); err != nil {
		return err
	}
	look := mon.advisor.settings.Load()
	if look == nil || !look.loaded.Equal(loaded) {
		if look, err = readSettings(ctx, conn, loaded); err != nil {
			return err
		}
		mon.advisor.settings.Store(look)
		mon.cfg.Reloaded()
	}
	if time.Since(look.checked) < recheckEvery {
		return nil
	}
	facts, err := schema.ReadMemberFacts(ctx, conn)
	if err != nil {
		return err
	}
	var params schema.CheckParams
	if s := mon.cfg.Status(); s != nil {
		params.Nodes = len(s.Generation.Configured.IDs())
	}
	var found []string
	now := schema.CheckMember(facts, look.now, params)
	for i, r := range slices.Concat(now, schema.CheckMember(facts, look.next, params)) {
		switch {
		case r.Severity != schema.Fatal:
		case i < len(now):
			found = append(found, "a prerequisite is no longer met: "+r.Detail+". "+r.Fix)
		case !slices.Contains(now, r):
			found = append(found, "a prerequisite will not be met after a restart: "+r.Detail+". "+r.Fix)
		}
	}
	mon.advisor.ofSettings.note(raise(causePrerequisite, found), mon.cfg.Log)
	look.checked = time.Now() // only this goroutine uses it
	return nil
}

// sharedSettings are those that should be the same on all nodes; nil: not known yet.
func (mon *Monitor) sharedSettings() (results pgconf.Results) {
	if look := mon.advisor.settings.Load(); look != nil {
		results = maps.Clone(look.results)
		maps.DeleteFunc(results, func(name string, _ pgconf.Value) bool { return mon.cfg.PerNode(name) })
	}
	return results
}

// PendingRestart names the settings that wait for one.
func (mon *Monitor) PendingRestart() []overview.Warning {
	look := mon.advisor.settings.Load()
	if look == nil || len(look.pending) == 0 {
		return nil
	}
	return []overview.Warning{kindPendingRestart.New("PostgreSQL waits for a restart to change "+strings.Join(look.pending, ", "),
		"Drain and restart one node after the other.")}
}
