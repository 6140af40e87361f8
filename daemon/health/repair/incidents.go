package repair

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"mtm/admin"
	"mtm/admin/overview"
	"mtm/admin/verify"
	"mtm/daemon/events"
	"mtm/internal/mtm"
	"mtm/internal/process/durable"
	"mtm/internal/process/logkey"
	"mtm/internal/text/anybytes"
	"mtm/internal/text/public"
	"mtm/proto/mtmpb"
)

const (
	incidentsFile = "incidents.json"
	// mutedFor is for how long after an incident capture reports no other.
	mutedFor = time.Second
)

// record is the content of the file.
type record struct {
	Total   uint64    `json:"total"`
	Cleared uint64    `json:"cleared"`
	Last    string    `json:"last"`
	At      time.Time `json:"at"`
	Repair  string    `json:"repair,omitempty"`  // of the last incident, if that is a difference that the scrub has found
	Finder  string    `json:"finder,omitempty"`  // of that difference, if it was not the scrub
	Through mtm.LSN   `json:"through,omitempty"` // where the last transaction ends that was reported or muted

	Scrubbed uint64 `json:"scrubbed,omitempty"` // so many of the last incidents are the scrub's
	Damaging uint64 `json:"damaging,omitempty"` // as DamagingIn[mtm.EveryDatabase]; releases up to 0.7.0 wrote it

	// DamagingIn has the number of the last incident that has shown the node's data in a database to be wrong, unless that is cleared. The map is
	// replaced, never changed.
	DamagingIn map[mtm.DatabaseID]uint64 `json:"damaging_in,omitempty"`

	// Tables are those in which a fault was found on this node, since all incidents were last cleared. Reading an index can hide its fault from
	// the next comparison, and a rebuild does.
	Tables []admin.SuspectTable `json:"tables,omitempty"`
}

// maxTables bounds record.Tables.
const maxTables = 1000

// Incidents is the node's durable count of incidents, and of those that an operator has cleared. It is safe for concurrent use.
type Incidents struct {
	path    string
	log     *slog.Logger
	writing sync.Mutex
	now     atomic.Pointer[record] // readers do not wait for the disk
	news    chan struct{}          // capacity 1
}

// OpenIncidents reads the record in dataDir. A record that cannot be read counts as an incident, because it may have held one.
func OpenIncidents(dataDir string, log *slog.Logger) *Incidents {
	in := &Incidents{path: filepath.Join(dataDir, incidentsFile), log: log, news: make(chan struct{}, 1)}
	var r record
	data, err := os.ReadFile(in.path)
	if err == nil {
		err = anybytes.Unmarshal(data, &r)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		r = record{Total: 1, Last: fmt.Sprintf("unknown, because %s cannot be read: %v", in.path, err), At: time.Now(), Damaging: 1}
	}
	if r.Damaging > r.Cleared {
		r.damage(mtm.EveryDatabase, r.Damaging)
	}
	r.Damaging = 0
	r.Last = public.Older(r.Last)
	in.now.Store(&r)
	return in
}

// Record adds an incident: this node has data that the others lack, and that an operator may want to keep. It damages no database.
func (in *Incidents) Record(text string) { _ = in.add(&mtmpb.Drift{What: text}, "") }

// RecordBypass adds an incident: a write in the database has bypassed the gateway, so the node has data there that the cluster never committed.
func (in *Incidents) RecordBypass(database mtm.DatabaseID, text string) {
	_ = in.add(&mtmpb.Drift{What: text, Damaged: true, Database: new(uint64(database))}, "")
}

// RecordReplay adds an incident: while the node caught up, DDL had another effect in the database than at its origin.
func (in *Incidents) RecordReplay(database mtm.DatabaseID, text string) {
	in.log.Error("incident: recovery has found a difference", events.Key, overview.EventIncident, "what", text, "repair", verify.RunRepair)
	_ = in.add(&mtmpb.Drift{What: text, Repair: verify.RunRepair, Damaged: true, Database: new(uint64(database))}, "its recovery")
}

// RecordDrift adds an incident: a difference that the scrub has confirmed.
func (in *Incidents) RecordDrift(d *mtmpb.Drift) {
	in.log.Error("incident: the scrub has found a difference", events.Key, overview.EventIncident, "what", d.GetWhat(), "repair", d.GetRepair())
	_ = in.add(d, "")
}

// recordFault makes sure that a durable incident names a table. fault continues a sentence that begins with the table.
func (svc *Service) recordFault(t admin.SuspectTable, finder, fault string) error {
	in := svc.cfg.Incidents
	if slices.Contains(in.now.Load().Tables, t) {
		in.writing.Lock()
		defer in.writing.Unlock()
		return in.save(*in.now.Load()) // an earlier attempt may have failed
	}
	what := "table " + t.Table + verify.InDatabase(t.Database) + " " + fault
	svc.cfg.Counted()
	in.log.Error("incident: a table must be repaired", events.Key, overview.EventIncident, "what", what, "repair", verify.RunRepair)
	return in.add(&mtmpb.Drift{What: what, Repair: verify.RunRepair, Damaged: t.Damaged, Table: admin.EncodeSuspectTable(t)}, finder)
}

// Damaged lists the databases in which an incident that was not cleared has shown the node's data to be wrong, in no order.
func (in *Incidents) Damaged() []mtm.DatabaseID {
	if damaging := in.now.Load().DamagingIn; len(damaging) > 0 {
		return slices.Collect(maps.Keys(damaging))
	}
	return nil
}

// News receives after an incident was added or cleared. It has one reader.
func (in *Incidents) News() <-chan struct{} { return in.news }

// announce makes r the record that readers see.
func (in *Incidents) announce(r record) {
	in.now.Store(&r)
	select {
	case in.news <- struct{}{}:
	default:
	}
}

func (r *record) damage(database mtm.DatabaseID, number uint64) {
	damaging := map[mtm.DatabaseID]uint64{}
	maps.Copy(damaging, r.DamagingIn)
	damaging[database] = number
	r.DamagingIn = damaging
}

// databaseOf gives the database that d is about.
func databaseOf(d *mtmpb.Drift) mtm.DatabaseID {
	if d.Database != nil {
		return mtm.DatabaseID(d.GetDatabase())
	}
	if database, found := databaseOfTable(d); found {
		return database
	}
	return mtm.EveryDatabase
}

// showDamageIn reports whether an incident that was not cleared has found a table's pages damaged.
func (in *Incidents) showDamageIn(database mtm.DatabaseID, table string) bool {
	return slices.ContainsFunc(in.now.Load().Tables, func(t admin.SuspectTable) bool { return t.Damaged && t.DatabaseID == database && t.Table == table })
}

// Bypassed reports whether an incident that was not cleared may be a write that only this node has.
func (in *Incidents) Bypassed() bool { return in.now.Load().bypassed() }

func (r record) bypassed() bool { return r.Total > r.Cleared+r.Scrubbed }

// add logs the error that it returns. The incident counts all the same, until mtmd stops.
func (in *Incidents) add(d *mtmpb.Drift, finder string) error {
	in.writing.Lock()
	defer in.writing.Unlock()
	r := *in.now.Load()
	r.Total, r.Last, r.Repair, r.At, r.Scrubbed = r.Total+1, d.GetWhat(), d.GetRepair(), time.Now(), r.Scrubbed+1
	if r.Finder = finder; r.Repair == "" {
		r.Scrubbed = 0
	}
	if d.GetDamaged() {
		r.damage(databaseOf(d), r.Total)
	}
	if t := admin.SuspectTableOf(d.GetTable()); t.Table != "" && !slices.Contains(r.Tables, t) && len(r.Tables) < maxTables {
		r.Tables = append(slices.Clip(r.Tables), t)
	}
	in.announce(r)
	err := in.save(r)
	if err != nil {
		in.log.Warn("could not store an incident: its warning will end when mtmd stops", logkey.Error, err)
	}
	return err
}

// Once implements logrep.Config.ReportOnce. The position of a muted incident is stored with the next change, such as its clearing.
func (in *Incidents) Once(end mtm.LSN, report func()) {
	before := *in.now.Load()
	if end <= before.Through {
		return
	}
	report()
	in.writing.Lock()
	defer in.writing.Unlock()
	r := *in.now.Load()
	r.Through = end
	in.now.Store(&r)
	if r.Total > before.Total {
		_ = in.save(r) // Record has logged why it cannot; the incident may then be reported again
	}
}

var kindIncidents = overview.Declare(overview.Declaration{
	Section: overview.OfCluster, Code: overview.CodeIncidents, Severity: overview.Critical, Page: "repair.md#repair-rows-that-differ",
	Meaning: "The node has an incident: a write on a direct connection was not replicated, or the scrub or a recovery has found a difference.",
	Remedy:  "Run `mtmctl repair`.",
})

// Problems returns the warning of a node with incidents that were not cleared.
func (in *Incidents) Problems() []overview.Warning {
	r := in.now.Load()
	if r.Total <= r.Cleared {
		return nil
	}
	if r.Repair != "" {
		message := fmt.Sprintf("%s has found, at %s: %s", cmp.Or(r.Finder, "the scrub"), r.At.UTC().Format(time.RFC3339), r.Last)
		if earlier := r.Total - r.Cleared - 1; earlier > 0 {
			message += fmt.Sprintf("; mtmctl events lists %d more", earlier)
		}
		return []overview.Warning{kindIncidents.New(message, r.Repair)}
	}
	count := "a write"
	if n := r.Total - r.Cleared; n > 1 {
		count = fmt.Sprintf("at least %d writes", n)
	}
	return []overview.Warning{kindIncidents.New(
		fmt.Sprintf("%s bypassed the gateway, so the nodes may differ; last incident, at %s: %s", count, r.At.UTC().Format(time.RFC3339), r.Last),
		"Run mtmctl repair, which undoes such writes. To keep them instead, run mtmctl verify --force --repair-from with the ID of this node.",
	)}
}

// settled returns the record, once the writes that were muted by its last incident are in the past.
func (in *Incidents) settled(ctx context.Context) (record, error) {
	r := *in.now.Load()
	select {
	case <-ctx.Done():
		return r, ctx.Err()
	case <-time.After(min(mutedFor, time.Until(r.At.Add(mutedFor)))):
		return r, nil
	}
}

// clear clears the first upTo incidents. Later ones stay.
func (in *Incidents) clear(upTo uint64) (record, error) {
	in.writing.Lock()
	defer in.writing.Unlock()
	r := *in.now.Load()
	if upTo = min(upTo, r.Total); upTo <= r.Cleared {
		return r, nil
	}
	count := upTo - r.Cleared
	if r.Cleared = upTo; upTo == r.Total {
		r.Tables = nil
	}
	r.DamagingIn = maps.Clone(r.DamagingIn)
	maps.DeleteFunc(r.DamagingIn, func(_ mtm.DatabaseID, number uint64) bool { return number <= upTo })
	if err := in.save(r); err != nil {
		return r, err
	}
	in.announce(r)
	in.log.Info("incidents cleared", events.Key, overview.EventRepair, "count", count)
	return r, nil
}

// forget clears all incidents, and their position: the node may get another server, whose WAL is shorter.
func (in *Incidents) forget() error {
	if r, err := in.clear(math.MaxUint64); err != nil || r.Through == 0 {
		return err
	}
	in.writing.Lock()
	defer in.writing.Unlock()
	r := *in.now.Load()
	r.Through = 0
	in.now.Store(&r)
	return in.save(r)
}

// save replaces the file, so that a crash leaves the old or the new record.
func (in *Incidents) save(r record) error {
	data, err := anybytes.Marshal(r)
	if err != nil {
		return err
	}
	return durable.Replace(in.path, data)
}
