package verify

import (
	"context"

	"mtm/sql/schema"
)

// Misplaced is an object of a user in schema mtm. Its rows are not replicated, so the nodes do not count as equal while there is one.
type Misplaced struct {
	Name  string   `json:"name"`  // "table mtm.orders"
	Nodes []string `json:"nodes"` // that have it
}

// misplaced lists them. A node whose schema mtm is too old to tell has none.
func (v *verifier) misplaced(ctx context.Context) error {
	found := make([][]string, len(v.conns))
	err := v.each(func(i int) (err error) {
		found[i], err = schema.UserObjects(ctx, v.conns[i])
		return err
	})
	index := map[string]int{}
	for i, objects := range found {
		for _, name := range objects {
			if _, listed := index[name]; !listed {
				index[name] = len(v.result.Misplaced)
				v.result.Misplaced = append(v.result.Misplaced, Misplaced{Name: name})
			}
			m := &v.result.Misplaced[index[name]]
			m.Nodes = append(m.Nodes, v.result.Nodes[i])
		}
	}
	return err
}
