package verify

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"mtm/internal/compare/damage"
	"mtm/internal/compare/indexprobe"
	"mtm/internal/text/units"
)

const moveRows = "Through a gateway, copy the rows to a new table with INSERT ... SELECT ... ON CONFLICT DO NOTHING, which keeps one row of each key, and replace the old table."

// indexCheck is of one index or partition, on all nodes.
type indexCheck struct {
	*verifier
	probers  []*indexprobe.Prober
	name     string
	settings indexprobe.Settings // the same on all nodes
	on       []indexState
	rows     indexprobe.Rows  // that are looked up
	span     *indexprobe.Span // not nil: these entries are walked, and no row is looked up
}

// indexState is what one node showed last.
type indexState struct {
	indexprobe.Subject // zero: the node has none, or no rows in it
	indexprobe.Faults
	corrupt string // what amcheck or PostgreSQL says
	pages   indexprobe.Pages
	unsure  error // the error of that, if it is damage only on a node that differs from another
}

func (s indexState) faulty() bool { return !s.None() || s.corrupt != "" }

func (s indexState) reading() reading {
	var parts []string
	if s.Lost > 0 {
		parts = append(parts, units.Counted(s.Lost, "row of "+s.Table+" is not found by its key", "rows of "+s.Table+" are not found by their key"))
	}
	if s.Duplicates > 0 {
		parts = append(parts, units.Counted(s.Duplicates, "row of "+s.Table+" repeats a key", "rows of "+s.Table+" repeat a key"))
	}
	if s.Stray > 0 {
		parts = append(parts, units.Counted(s.Stray, "entry does not lead to its row of ", "entries do not lead to their row of ")+s.Table)
	}
	if s.Example != "" {
		parts = append(parts, "for example "+s.Example)
	}
	if s.corrupt != "" {
		parts = append(parts, "corrupt: "+s.corrupt)
	}
	return reading{version: fmt.Sprint(s.Lost, s.Duplicates, s.Stray, s.Digest, s.corrupt != ""), text: strings.Join(parts, "; ")}
}

// indexes looks for rows that their index or partition does not find, and for entries that lead to other rows.
func (v *verifier) indexes(ctx context.Context) error {
	if v.SkipIndexes {
		return nil
	}
	probers, each, names, err := v.listIndexes(ctx)
	for _, name := range names {
		if err == nil {
			v.Progress("checking %s", name)
			c := &indexCheck{verifier: v, probers: probers, name: name, on: pick(each, name)}
			err = v.tolerate(ctx, name, c.run(ctx))
		}
	}
	return err
}

func (v *verifier) listIndexes(ctx context.Context) (probers []*indexprobe.Prober, each []map[string]indexState, names []string, err error) {
	probers = make([]*indexprobe.Prober, len(v.conns))
	each, names, err = listOnEach(v, func(i int) (_ map[string]indexState, err error) {
		// Not with v.readers: an ordinary role may have made its first function while the rows were compared.
		if probers[i], err = indexprobe.New(ctx, v.conns[i]); err != nil {
			return nil, err
		}
		subjects, err := probers[i].Subjects(ctx, "")
		byName := map[string]indexState{}
		for _, s := range subjects {
			byName[s.Name] = indexState{Subject: s}
		}
		return byName, err
	})
	return probers, each, names, err
}

// isWhole reports whether the check covers all rows and entries. A range of pages has other rows on each node.
func (c *indexCheck) isWhole() bool { return c.rows == indexprobe.Rows{} && c.span == nil }

// chooseSettings takes those of the table's owner for an index with expressions.
func (c *indexCheck) chooseSettings(ctx context.Context) error {
	i := slices.IndexFunc(c.on, func(s indexState) bool { return s.Computed })
	if i < 0 || c.settings != nil {
		return nil
	}
	usual, err := c.probers[i].Usual(ctx, c.on[i].Subject)
	if err != nil {
		return err
	}
	c.settings = usual[0]
	if why := c.probers[i].Blind(ctx, c.on[i].Subject, c.settings); why != "" && !c.on[i].IsPartition() {
		c.report(Finding{
			Kind: NotChecked, Name: c.name, On: slices.Repeat([]string{why}, len(c.on)), Warning: true,
			Repair: "After an upgrade or a copy, in a session with the application's settings: REINDEX INDEX CONCURRENTLY " + c.name + ";",
		})
	}
	return nil
}

// run confirms a fault by a second look, at the whole index: only that can be compared between the nodes.
func (c *indexCheck) run(ctx context.Context) error {
	if err := c.chooseSettings(ctx); err != nil {
		return err
	}
	err := c.each(func(i int) error { return c.look(ctx, i) })
	faulty := err == nil && slices.ContainsFunc(c.on, indexState.faulty)
	if faulty {
		c.rows, c.span = indexprobe.Rows{}, nil
	}
	if faulty || changedUnderway(err) {
		err = c.each(func(i int) error { return c.lookAgain(ctx, i) })
	}
	first := slices.IndexFunc(c.on, indexState.faulty)
	if err != nil {
		return err
	}
	if first < 0 {
		c.reportBlank()
		return nil
	}
	if !slices.ContainsFunc(c.on, func(s indexState) bool { return s.Name != "" && s.unsure == nil }) {
		return c.onNode(first, c.on[first].unsure)
	}
	return c.judge(ctx, first)
}

// reportBlank warns of pages that a disk may have zeroed.
func (c *indexCheck) reportBlank() {
	f := Finding{Kind: BlankPages, Name: c.name, On: make([]string, len(c.on)), Warning: true, Repair: RunRepair}
	for i, s := range c.on {
		if s.pages.Blank > 0 {
			f.Table, f.On[i] = s.Table, fmt.Sprintf("%d pages are all zeros: a crash has left them unused, or the disk has lost them", s.pages.Blank)
		}
	}
	c.report(f)
}

// judge reports the fault that node first shows.
func (c *indexCheck) judge(ctx context.Context, first int) error {
	s, certain := c.on[first], slices.ContainsFunc(c.on, func(s indexState) bool { return s.corrupt != "" })
	everywhere := !slices.ContainsFunc(c.on, func(s indexState) bool { return !s.faulty() })
	unsettled := !certain && c.probers[first].DependsOnSettings(ctx, s.Subject, indexprobe.Rows{At: s.At}, c.settings)
	differ := !everywhere
	// A function that is not immutable leaves other entries stale on each node, depending on where an updated row finds room.
	if unsettled || everywhere && (certain || !s.Computed) {
		var err error
		if differ, err = c.nodesDiffer(ctx, s.Table); err != nil {
			return err
		}
	}
	f := c.finding(s.Subject, !differ)
	f.Computed = s.Computed && !certain
	// The writers may have had other settings. One PostgreSQL would then miss these rows too, so only a difference between nodes is damage.
	if unsettled {
		f.Repair = "It depends on settings such as TimeZone, so use a session that has the application's. " + f.Repair
		if !differ {
			f.Warning, f.Repair = true, "None, if all clients set the same values, other than the defaults of the table's owner. "+f.Repair
		}
	}
	c.report(f)
	return nil
}

func (c *indexCheck) look(ctx context.Context, i int) (err error) {
	s, prober := &c.on[i], c.probers[i]
	if s.Name == "" {
		return nil
	}
	if c.rows.Pages == 0 && s.CanWalk() {
		s.Faults, err = prober.Walk(ctx, s.Subject, *cmp.Or(c.span, &indexprobe.Span{}), c.settings)
	}
	if err == nil && c.span == nil && s.CanProbe() && (s.Stray == 0 || s.Computed) { // lookups would mark the stray entries
		var missed indexprobe.Faults
		if missed, err = prober.Probe(ctx, s.Subject, c.rows, c.settings); !missed.None() {
			s.Faults = missed
		}
	}
	if err == nil && c.isWhole() { // amcheck cannot take a part of an index
		err = prober.Amcheck(ctx, s.Subject)
	}
	if err == nil && c.span == nil && c.rows.FromPage == 0 {
		s.pages, err = prober.ReadPages(ctx, s.Subject)
	}
	switch evidence, message := damage.Of(err); {
	case s.pages.Invalid > 0:
		s.corrupt = fmt.Sprintf("%d pages have an invalid header", s.pages.Invalid)
	case evidence == damage.Certain:
		s.corrupt = message
	case evidence == damage.Possible && s.Plain:
		s.corrupt, s.unsure = message, err
	default:
		return err
	}
	return nil
}

// lookAgain reads the definition anew too, which may have changed since it was listed.
func (c *indexCheck) lookAgain(ctx context.Context, i int) error {
	subjects, err := c.probers[i].Subjects(ctx, c.name)
	before := c.on[i]
	if c.on[i] = (indexState{}); len(subjects) == 0 {
		return err
	}
	s := &c.on[i]
	s.Subject = subjects[0]
	if err = c.look(ctx, i); !s.faulty() && !s.Computed && s.Index == before.Index { // the first walk has marked them
		s.Stray = before.Stray
	}
	return err
}

// nodesDiffer reports whether they keep missing different rows of a replicated table.
func (c *indexCheck) nodesDiffer(ctx context.Context, table string) (bool, error) {
	first := make([]reading, len(c.on))
	for i, s := range c.on {
		first[i] = s.reading()
	}
	local, err := c.localTables(ctx, 0)
	if err != nil || local[table] || same(first) || !c.isWhole() {
		return false, err
	}
	different, _, err := c.settle(ctx, []*watched{newWatched(c.name, first, time.Now())}, func(i int, _ []string) (map[string]reading, error) {
		err := c.lookAgain(ctx, i)
		return map[string]reading{c.name: c.on[i].reading()}, err
	})
	return len(different) > 0, err
}

func (c *indexCheck) finding(subject indexprobe.Subject, alike bool) Finding {
	f := Finding{
		Kind: BrokenIndex, Name: c.name, Table: subject.Table, Alike: alike,
		Repair: "Run mtmctl repair, or through the gateway of each node: REINDEX INDEX " + c.name + ";",
	}
	for _, s := range c.on {
		f.On = append(f.On, s.reading().text)
		if s.Duplicates > 0 {
			f.Kind, f.Repair = DuplicateKeys, moveRows
		}
	}
	switch {
	case subject.IsPartition():
		f.Kind, f.Repair = WrongPartition, "Other partitions may have duplicate keys. "+moveRows
	case f.Kind == DuplicateKeys && !alike, subject.IsToast():
		f.Repair = RunRepair
	}
	return f
}
