// Package definitions makes objects of one node's database what they are on another node, in place.
//
// An object is described by facts, each with the statements that bring it about and take it back. Changes turns two sets of facts into
// statements, and Mend runs them. A fact has a statement only if that is safe: none cascades, and none destroys rows that are not replicated.
// What has no fact, or no statement, is left to a fresh copy. The facts of the database itself, and of parameters, are those of package globals.
package definitions

import (
	"cmp"
	"context"
	_ "embed"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"mtm/internal/pg/blocking"
	"mtm/internal/pg/pgpool"
)

//go:embed facts.sql
var factsTemplate string

var factsSQL = strings.Replace(factsTemplate, ":privileges", PrivilegesSQL("EXISTS (SELECT FROM unnest($1::text[]) o WHERE starts_with(o, 'privileges '))"), 1)

// Fact is one property of an object. Nodes exchange it as JSON.
type Fact struct {
	Object string `json:"object"`            // the kind and the name of a difference of package verify, with a space between them
	PartOf string `json:"part_of,omitempty"` // the relation that takes the object along when it is dropped
	Facet  string `json:"facet"`             // which property
	Rank   int    `json:"rank"`              // a fact needs only those of lower ranks, as a rule
	Value  string `json:"value,omitempty"`   // constant for the definition of an object that holds data, which is therefore never made anew
	Make   string `json:"make,omitempty"`
	Unmake string `json:"unmake,omitempty"`
	Role   string `json:"role,omitempty"` // the ordinary role that runs those statements; empty: a superuser
	Data   string `json:"data,omitempty"` // what Unmake destroys, as COPY takes it: a table, or a column of up to 1 GB of rows with their key
}

// definition is the facet that every object has for as long as it exists.
const definition = "definition"

type factKey struct{ object, facet string }

func (f Fact) key() factKey { return factKey{f.Object, f.Facet} }

// IsDefinition reports whether f is the fact that its object exists.
func (f Fact) IsDefinition() bool { return f.Facet == definition }

// isPrinted reports whether the value has expressions, which PostgreSQL may print in another way once it has read them.
func (f Fact) isPrinted() bool { return f.IsDefinition() || f.Facet == "default" }

// Description is what one node has of some objects.
type Description struct {
	Objects []string `json:"objects"`
	Facts   []Fact   `json:"facts"`
	Major   int      `json:"major"` // of its PostgreSQL
}

// Read describes objects, and what would be lost if they were made anew. It changes the session's settings.
func Read(ctx context.Context, conn *pgx.Conn, objects []string) (d Description, err error) {
	if err := configure(ctx, conn); err != nil {
		return d, err
	}
	d.Objects = objects
	if err = conn.QueryRow(ctx, "SELECT current_setting('server_version_num')::int / 10000").Scan(&d.Major); err == nil {
		rows, _ := conn.Query(ctx, factsSQL, objects)
		d.Facts, err = pgx.CollectRows(rows, pgx.RowToStructByPos[Fact])
	}
	if err != nil {
		return d, fmt.Errorf("read the definitions: %w", err)
	}
	return d, nil
}

// configure has all nodes print and read a definition alike.
func configure(ctx context.Context, conn *pgx.Conn) error {
	settings := pgpool.Notation()
	delete(settings, "default_transaction_isolation")
	settings["search_path"], settings["standard_conforming_strings"], settings["check_function_bodies"] = "pg_catalog, pg_temp", "on", "off"
	settings["jit"], settings["client_connection_check_interval"] = "off", "1s"
	settings["session_replication_role"] = "replica" // what users' event triggers wrote would be on this node only
	settings["lock_timeout"], settings["deadlock_timeout"] = fmt.Sprint(blocking.LockWait.Milliseconds()), fmt.Sprint(blocking.DeadlockWait.Milliseconds())
	_, err := conn.Exec(ctx, "SELECT pg_catalog.set_config(key, value, false) FROM pg_catalog.jsonb_each_text($1)", settings)
	return err
}

// Change replaces a fact. One of the two may be nil.
type Change struct{ Have, Want *Fact }

// Fact is the wanted one, or else the one that must go.
func (c Change) Fact() Fact { return *cmp.Or(c.Want, c.Have) }

// IsPossible reports whether there is a statement for c. One that has none may still come about by another change.
func (c Change) IsPossible() bool {
	return c.Want != nil && c.Want.Make != "" || c.Want == nil && c.Have.Unmake != ""
}

// Drops reports whether c removes its object.
func (c Change) Drops() bool { return c.Want == nil && c.Have.IsDefinition() }

// Creates reports whether c adds its object.
func (c Change) Creates() bool { return c.Have == nil && c.Want.IsDefinition() }

// order puts what must go first, by descending rank, and then the rest by ascending rank.
func (c Change) order() int {
	if c.Want == nil {
		return -c.Have.Rank
	}
	return c.Want.Rank
}

// Changes lists what makes one description the other, in the order in which it should be tried. It leaves out the parts of what is dropped.
func Changes(have, want Description) (all []Change) {
	own, dropped := map[factKey]*Fact{}, map[string]bool{}
	for i, f := range have.Facts {
		own[f.key()] = &have.Facts[i]
	}
	seen := map[factKey]bool{}
	for i, f := range want.Facts {
		if old := own[f.key()]; !seen[f.key()] && (old == nil || old.Value != f.Value) {
			all = append(all, Change{old, &want.Facts[i]})
		}
		seen[f.key()] = true
	}
	for i, f := range have.Facts {
		if c := (Change{Have: &have.Facts[i]}); !seen[f.key()] {
			all, dropped[f.Object] = append(all, c), dropped[f.Object] || c.Drops()
		}
	}
	all = slices.DeleteFunc(all, func(c Change) bool {
		f := c.Fact()
		return c.Want == nil && (dropped[f.PartOf] || dropped[f.Object] && !c.Drops()) || !isKnownTo(min(have.Major, want.Major), f)
	})
	slices.SortStableFunc(all, func(a, b Change) int { return cmp.Compare(a.order(), b.order()) })
	return all
}

// isKnownTo reports whether a major version of PostgreSQL can have a fact.
func isKnownTo(major int, f Fact) bool {
	return major >= 17 || !strings.HasPrefix(f.Facet, "MAINTAIN ")
}
