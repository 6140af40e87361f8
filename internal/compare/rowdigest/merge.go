package rowdigest

import "context"

// Scan has one node's rows in the order of their keys. It holds one batch of them.
type Scan[R any] struct {
	fetch func(context.Context) ([]R, error)
	rest  []R
	ended bool // rest is the last batch
}

// NewScan takes a function that gives the next batch, and none at the end.
func NewScan[R any](fetch func(context.Context) ([]R, error)) *Scan[R] { return &Scan[R]{fetch: fetch} }

// ScanOf is the scan of rows that are all at hand.
func ScanOf[R any](rows []R) *Scan[R] { return &Scan[R]{rest: rows, ended: true} }

// Peek gives the next row without taking it; nil at the end. A scan must not be used after an error.
func (s *Scan[R]) Peek(ctx context.Context) (*R, error) {
	if len(s.rest) == 0 && !s.ended {
		batch, err := s.fetch(ctx)
		if err != nil {
			return nil, err
		}
		s.rest, s.ended = batch, len(batch) == 0
	}
	if len(s.rest) == 0 {
		return nil, nil
	}
	return &s.rest[0], nil
}

// Merge goes through the scans of several nodes, key by key.
type Merge[R any] struct {
	Scans []*Scan[R]
	Order func(a, b R) int // by key

	// Apart reports whether a node's next row is left for another call of Next, although it has the key of its last. It may be nil.
	Apart func(last, next R) bool
}

// Next takes the rows that have the least key, and gives copies of them by node. It gives nil at the end.
func (m Merge[R]) Next(ctx context.Context) ([][]R, error) {
	var least *R
	for _, s := range m.Scans {
		if row, err := s.Peek(ctx); err != nil {
			return nil, err
		} else if row != nil && (least == nil || m.Order(*row, *least) < 0) {
			least = row
		}
	}
	if least == nil {
		return nil, nil
	}
	key, taken := *least, make([][]R, len(m.Scans))
	for i, s := range m.Scans {
		for {
			row, err := s.Peek(ctx)
			if err != nil {
				return nil, err
			}
			if n := len(taken[i]); row == nil || m.Order(*row, key) != 0 || n > 0 && m.Apart != nil && m.Apart(taken[i][n-1], *row) {
				break
			}
			taken[i], s.rest = append(taken[i], *row), s.rest[1:]
		}
	}
	return taken, nil
}
