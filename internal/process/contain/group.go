package contain

import (
	"context"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
)

// Group is an errgroup.Group whose Wait panics if one of its goroutines has. Their owner thus never goes on with half of their results.
// The zero Group cancels nothing.
type Group struct {
	all   *errgroup.Group // nil until it is needed
	first atomic.Pointer[caught]
}

// WithContext returns a Group, and a context that ends with its first error or panic, or when Wait returns.
func WithContext(ctx context.Context) (*Group, context.Context) {
	all, ctx := errgroup.WithContext(ctx)
	return &Group{all: all}, ctx
}

// Go runs f in a goroutine. The first call must not be concurrent with others.
func (g *Group) Go(f func() error) {
	g.group().Go(func() (err error) {
		if p := try(func() { err = f() }); p != nil {
			g.first.CompareAndSwap(nil, p)
			return ErrPanic
		}
		return err
	})
}

// Start is Go for a function without an error.
func (g *Group) Start(f func()) { g.Go(func() error { f(); return nil }) }

// Wait waits for all goroutines, and returns the first error.
func (g *Group) Wait() error {
	err := g.group().Wait()
	if p := g.first.Load(); p != nil {
		panic(p)
	}
	return err
}

// Join is Wait for goroutines of Start.
func (g *Group) Join() { _ = g.Wait() }

func (g *Group) group() *errgroup.Group {
	if g.all == nil {
		g.all = new(errgroup.Group)
	}
	return g.all
}
