package verify

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"mtm/internal/base/indexprobe"
)

const moveRows = "Through a gateway, copy the rows to a new table with INSERT ... SELECT ... ON CONFLICT DO NOTHING, which keeps one row of each key, and replace the old table."

// indexCheck is of one index or partition, on all nodes.
type indexCheck struct {
	*verifier
	probers  []*indexprobe.Prober
	name     string
	settings indexprobe.Settings // the same on all nodes
	on       []indexState
	rows     indexprobe.Rows // that are looked up
}

// indexState is what one node showed last.
type indexState struct {
	indexprobe.Subject // zero: the node has none, or no rows in it
	indexprobe.Faults
	corrupt string // what amcheck or PostgreSQL says
}

func (s indexState) faulty() bool { return !s.None() || s.corrupt != "" }

func (s indexState) reading() reading {
	var parts []string
	if s.Lost > 0 {
		parts = append(parts, fmt.Sprintf("%d rows of %s are not found by their key", s.Lost, s.Table))
	}
	if s.Duplicates > 0 {
		parts = append(parts, fmt.Sprintf("%d rows of %s repeat a key", s.Duplicates, s.Table))
	}
	if !s.None() {
		parts = append(parts, "for example "+s.Example)
	}
	if s.corrupt != "" {
		parts = append(parts, "corrupt: "+s.corrupt)
	}
	return reading{version: fmt.Sprint(s.Lost, s.Duplicates, s.Digest), text: strings.Join(parts, "; ")}
}

// indexes looks for rows that their index or partition does not find.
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

// isWhole reports whether the check covers all rows. A range of pages has other rows on each node.
func (c *indexCheck) isWhole() bool { return c.rows == indexprobe.Rows{} }

func (c *indexCheck) run(ctx context.Context) error {
	if i := slices.IndexFunc(c.on, func(s indexState) bool { return s.Computed }); i >= 0 {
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
	}
	err := c.each(func(i int) error { return c.look(ctx, i) })
	if changedUnderway(err) || err == nil && slices.ContainsFunc(c.on, indexState.faulty) {
		err = c.each(func(i int) error { return c.lookAgain(ctx, i) })
	}
	first := slices.IndexFunc(c.on, indexState.faulty)
	if err != nil || first < 0 {
		return err
	}
	s, certain := c.on[first], slices.ContainsFunc(c.on, func(s indexState) bool { return s.corrupt != "" })
	if certain || !c.probers[first].DependsOnSettings(ctx, s.Subject, indexprobe.Rows{At: s.At}, c.settings) {
		c.report(c.finding(s.Subject))
		return nil
	}
	// The writers may have had other settings. One PostgreSQL would then miss these rows too, so only a difference between nodes is damage.
	differ, err := c.nodesDiffer(ctx, s.Table)
	if err != nil {
		return err
	}
	f := c.finding(s.Subject)
	f.Repair = "It depends on settings such as TimeZone, so use a session that has the application's. " + f.Repair
	if !differ {
		f.Warning, f.Repair = true, "None, if all clients set the same values, other than the defaults of the table's owner. "+f.Repair
	}
	c.report(f)
	return nil
}

func (c *indexCheck) look(ctx context.Context, i int) (err error) {
	s := &c.on[i]
	if s.Name == "" {
		return nil
	}
	if c.isWhole() { // amcheck cannot take a part of an index
		s.corrupt, err = c.probers[i].Amcheck(ctx, s.Subject)
	}
	if err != nil || !s.CanProbe() {
		return err
	}
	s.Faults, err = c.probers[i].Probe(ctx, s.Subject, c.rows, c.settings)
	if message := indexprobe.Corruption(err); message != "" {
		s.corrupt = message
	}
	if s.corrupt != "" {
		return nil
	}
	return err
}

// lookAgain reads the definition anew too, which may have changed since it was listed.
func (c *indexCheck) lookAgain(ctx context.Context, i int) error {
	subjects, err := c.probers[i].Subjects(ctx, c.name)
	if c.on[i] = (indexState{}); len(subjects) == 0 {
		return err
	}
	c.on[i].Subject = subjects[0]
	return c.look(ctx, i)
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

func (c *indexCheck) finding(subject indexprobe.Subject) Finding {
	f := Finding{Kind: BrokenIndex, Name: c.name, Repair: "Through the gateway of each node: REINDEX INDEX " + c.name + ";"}
	for _, s := range c.on {
		f.On = append(f.On, s.reading().text)
		if s.Duplicates > 0 {
			f.Kind, f.Repair = DuplicateKeys, moveRows
		}
	}
	if subject.IsPartition() {
		f.Kind, f.Repair = WrongPartition, "Other partitions may have duplicate keys. "+moveRows
	}
	return f
}
