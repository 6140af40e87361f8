package ids

import (
	"cmp"
	"math"
	"testing"

	"github.com/stretchr/testify/require"
)

// get draws values in t, and returns the first violation.
func (m *model) get(t *transaction, values ...int64) (err error) {
	m.touch(t)
	for _, v := range values {
		err = cmp.Or(err, m.draw(t, v, false))
	}
	return err
}

func (m *model) commit(node int, values ...int64) error {
	t := m.begin(node, node)
	return cmp.Or(m.get(t, values...), m.end(t, true))
}

func (m *model) rollBack(node int, values ...int64) error {
	t := m.begin(node, node)
	return cmp.Or(m.get(t, values...), m.end(t, false))
}

func TestModelNamesTheBrokenRule(t *testing.T) {
	t.Parallel()
	usual := definition{sign: 1, lo: 1, hi: math.MaxInt64, start: 1, step: 1, cache: 1}
	pool, ring, tiny := usual, usual, usual
	pool.step, ring.hi, ring.cycle, tiny.hi = 50, 4, true, 12
	used := func(m *model) error { return m.commit(1, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10) }
	// both lets two nodes get the same value in transactions that overlap.
	both := func(m *model, commit bool) error {
		open := m.begin(1, 1)
		return cmp.Or(m.get(open, 1), m.commit(2, 1), m.end(open, commit))
	}
	killed := func(m *model, node int) error {
		err := cmp.Or(used(m), m.rollBack(2, 18))
		m.crash(node)
		return cmp.Or(err, m.commit(3, 18))
	}
	altered := func(m *model, values ...int64) error {
		err := m.rollBack(1, 1, 2)
		m.alter(pool)
		return cmp.Or(err, m.commit(2, values...))
	}
	for name, c := range map[string]struct {
		definition
		history func(*model) error
		want    error
	}{
		"gaps after the first values":      {usual, func(m *model) error { return cmp.Or(used(m), m.commit(2, 50, 34)) }, nil},
		"a gap in the first values":        {usual, func(m *model) error { return cmp.Or(m.commit(1, 1), m.commit(2, 18)) }, errReset},
		"a gap beside a transaction":       {usual, func(m *model) error { return cmp.Or(m.get(m.begin(1, 1), 1), m.commit(2, 18)) }, nil},
		"again after a rollback":           {usual, func(m *model) error { return cmp.Or(m.rollBack(1, 1), m.commit(2, 1)) }, errRepeat},
		"again after its node's crash":     {usual, func(m *model) error { return killed(m, 2) }, nil},
		"again after another's crash":      {usual, func(m *model) error { return killed(m, 1) }, errRepeat},
		"again after a reset":              {usual, func(m *model) error { err := used(m); m.reset(4, true, true); return cmp.Or(err, m.commit(2, 5)) }, nil},
		"before a setval":                  {usual, func(m *model) error { m.reset(40, true, false); return m.commit(2, 34) }, errReset},
		"stepped twins":                    {usual, func(m *model) error { return both(m, false) }, errRepeat},
		"unstepped twins, one commits":     {tiny, func(m *model) error { return both(m, false) }, nil},
		"unstepped twins, both commit":     {tiny, func(m *model) error { return both(m, true) }, errRepeat},
		"out of bounds":                    {tiny, func(m *model) error { return cmp.Or(used(m), m.commit(1, 13)) }, errDefinition},
		"pools after a gap":                {usual, func(m *model) error { return altered(m, 77, 177) }, nil},
		"a pool over old values":           {usual, func(m *model) error { return altered(m, 51) }, errRepeat},
		"pools that overlap":               {usual, func(m *model) error { return altered(m, 77, 78) }, errDefinition},
		"a whole cycle":                    {ring, func(m *model) error { return m.commit(1, 1, 2, 3, 4, 1, 2) }, nil},
		"a short first cycle":              {ring, func(m *model) error { m.exact = 0; return m.commit(1, 1, 2, 4, 1) }, errDefinition},
		"a short second cycle":             {ring, func(m *model) error { return m.commit(1, 1, 2, 3, 4, 1, 3, 1) }, errDefinition},
		"the end of a used range":          {tiny, func(m *model) error { return cmp.Or(used(m), m.exhausted(3)) }, nil},
		"the end of a wide range":          {usual, func(m *model) error { return m.exhausted(3000) }, errRefusal},
		"the end of a cycle":               {ring, func(m *model) error { return m.exhausted(5) }, errRefusal},
		"a dump at its rows":               {usual, func(m *model) error { return cmp.Or(used(m), m.rollBack(2, 18), m.dump(10, true)) }, nil},
		"a dump behind its rows":           {usual, func(m *model) error { return cmp.Or(used(m), m.dump(10, false)) }, errDump},
		"a dump that no server can accept": {tiny, func(m *model) error { return m.dump(13, true) }, errDump},
	} {
		require.ErrorIs(t, c.history(newModel(c.definition, false)), c.want, name)
	}
}
