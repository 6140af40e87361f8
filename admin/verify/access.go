package verify

import (
	"context"
	_ "embed"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
)

//go:embed access.sql
var accessSQL string

// access is what one node's version of a definition lets roles do.
type access struct {
	levels map[string]float64 // by right; see access.sql
	void   bool               // the node lacks the object that the rights are about
}

// readAccess completes differences of definitions.
func (v *verifier) readAccess(ctx context.Context, differences []Difference, exact bool) error {
	if len(differences) == 0 {
		return nil
	}
	index := map[string]*Difference{}
	for i := range differences {
		d := &differences[i]
		index[d.Kind+" "+d.Name] = d
		for range v.conns {
			d.access = append(d.access, access{levels: map[string]float64{}})
		}
	}
	carriers := map[string]string{}
	for node, conn := range v.conns {
		var definition, carrier, right string
		var level float64
		rows, _ := conn.Query(ctx, objectsSQL+accessSQL, exact, slices.Collect(maps.Keys(index)))
		_, err := pgx.ForEachRow(rows, []any{&definition, &carrier, &right, &level}, func() error {
			index[definition].access[node].levels[right] += level
			carriers[definition] = carrier
			return nil
		})
		if err != nil {
			return err
		}
	}
	for definition, carrier := range carriers {
		if object := index[carrier]; object != nil {
			for node, has := range object.On {
				index[definition].access[node].void = has == ""
			}
		}
	}
	return nil
}

// Gives reports whether a role would gain access on node to, if that got the version of node from. Both are positions in On. An object that one of
// them lacks comes or goes with its privileges, which gives none. A role that from lacks stays as it is.
func (d Difference) Gives(from, to int) bool {
	switch {
	case d.access == nil || d.On[from] == d.On[to] || d.access[from].void || d.access[to].void:
		return false
	case d.Kind == kindPassword:
		return d.On[from] != ""
	case d.Kind == KindRole && d.On[from] == "":
		return false
	}
	source, target := d.access[from].levels, d.access[to].levels
	for right := range union([]map[string]float64{source, target}) {
		if source[right] > target[right] {
			return true
		}
	}
	return false
}

// HasLostGrantor reports whether node copied has a superuser or the owner as a grantor where node original names a role, as after a copy by
// release 0.7.0. Both are positions in On.
func (d Difference) HasLostGrantor(copied, original int) bool {
	if !d.OfGrantors() || d.access == nil {
		return false
	}
	only := func(on, not int, prefix string) (count int) {
		for right := range d.access[on].levels {
			if strings.HasPrefix(right, prefix) && d.access[not].levels[right] == 0 {
				count++
			}
		}
		return count
	}
	return only(copied, original, "implied ") > 0 && only(original, copied, "named ") > only(copied, original, "named ")
}
