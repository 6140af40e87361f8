package verify

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"mtm/internal/mtm"
	"mtm/logrep/conninfo"
	"mtm/sql/schema"
)

// RunAll is Run for the database of sources, and for all that it is the home of.
func RunAll(ctx context.Context, sources []Source, o Options) (*Result, error) {
	all, err := Run(ctx, sources, o)
	if err != nil {
		return nil, err
	}
	lists, err := listDatabases(ctx, sources)
	if err != nil {
		return nil, err
	}
	for _, d := range lists.union() {
		if o.Progress != nil {
			o.Progress("database %q", d.Name)
		}
		one, err := runIn(ctx, sources, d.Name, o)
		if err == nil && lists.allHave(d) {
			all.include(one, d)
			continue
		}
		now, unknown := listDatabases(ctx, sources)
		switch {
		case unknown != nil || now.allHave(d) && err != nil:
			return nil, fmt.Errorf("database %q: %w", d.Name, cmp.Or(err, unknown))
		case now.allHave(d):
			all.include(one, d)
		case slices.ContainsFunc(now.union(), func(e schema.Database) bool { return e.ID == d.ID }): // else it was dropped meanwhile
			all.Equal, all.Definitions = false, append(all.Definitions, now.difference(d, !slices.EqualFunc(now, lists, maps.Equal)))
		}
	}
	return all, nil
}

func runIn(ctx context.Context, sources []Source, database string, o Options) (_ *Result, err error) {
	sources = slices.Clone(sources)
	for i := range sources {
		if sources[i].URL, err = conninfo.WithDatabase(sources[i].URL, database); err != nil {
			return nil, err
		}
	}
	return Run(ctx, sources, o)
}

// databaseLists has, for each source, the names of the databases beside its home.
type databaseLists []map[mtm.DatabaseID]string

func listDatabases(ctx context.Context, sources []Source) (lists databaseLists, err error) {
	for _, s := range sources {
		conn, err := s.connect(ctx)
		if err != nil {
			return nil, fmt.Errorf("node %s: %w", s.Name, err)
		}
		all, err := schema.ReadDatabases(ctx, conn)
		if _ = conn.Close(ctx); err != nil {
			return nil, fmt.Errorf("node %s: %w", s.Name, err)
		}
		names := map[mtm.DatabaseID]string{}
		for _, d := range all {
			names[d.ID] = d.Name
		}
		lists = append(lists, names)
	}
	return lists, nil
}

// union has each database once, by the first name that a source has for it.
func (lists databaseLists) union() (all []schema.Database) {
	for _, names := range lists {
		for id, name := range names {
			if !slices.ContainsFunc(all, func(d schema.Database) bool { return d.ID == id }) {
				all = append(all, schema.Database{ID: id, Name: name})
			}
		}
	}
	slices.SortFunc(all, func(a, b schema.Database) int { return cmp.Compare(a.Name, b.Name) })
	return all
}

func (lists databaseLists) allHave(d schema.Database) bool {
	return !slices.ContainsFunc(lists, func(names map[mtm.DatabaseID]string) bool { return names[d.ID] != d.Name })
}

func (lists databaseLists) difference(d schema.Database, changing bool) Difference {
	difference := Difference{Kind: kindDatabase, Name: d.Name, Undecided: changing}
	for _, names := range lists {
		difference.On = append(difference.On, names[d.ID])
	}
	return difference
}

// InDatabase follows the name of an object. The home's name is empty, and is left out.
func InDatabase(name string) string {
	if name == "" {
		return ""
	}
	return fmt.Sprintf(" in database %q", name)
}

// include adds the result of another database. What the whole server shares is listed once.
func (r *Result) include(other *Result, d schema.Database) {
	r.Equal, r.Tables, r.Rows = r.Equal && other.Equal, r.Tables+other.Tables, r.Rows+other.Rows
	r.Others, r.OtherNames = append(r.Others, d.ID), append(r.OtherNames, d.Name)
	for _, x := range other.Definitions {
		listed := func(y Difference) bool {
			return y.Database == "" && y.Kind == x.Kind && y.Name == x.Name && slices.Equal(y.On, x.On)
		}
		if !x.OfRoles() || !slices.ContainsFunc(r.Definitions, listed) {
			x.Database, x.DatabaseID = d.Name, d.ID
			r.Definitions = append(r.Definitions, x)
		}
	}
	for _, t := range other.Differing {
		t.Database, t.DatabaseID = d.Name, d.ID
		r.Differing = append(r.Differing, t)
	}
	for _, f := range other.Findings {
		if f.Kind == ServerSetting {
			continue
		}
		f.Database, f.DatabaseID = d.Name, d.ID
		r.Findings = append(r.Findings, f)
	}
	for _, m := range other.Misplaced {
		m.Name += InDatabase(d.Name)
		r.Misplaced = append(r.Misplaced, m)
	}
}
