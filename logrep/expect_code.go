package logrep

import "context"

// ExpectCode does nothing.
//
// Deprecated: appliers have the rights of the role that controls a table whatever code it has, so they need not know of a new index.
func (c *Catalog) ExpectCode(context.Context) (done func(), err error) { return func() {}, nil }
