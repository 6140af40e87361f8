package logrep

import "context"

// ExpectCode does nothing.
//
// Deprecated: a new index need not be announced to the apply workers. They always write a table with the rights of the role that could attach
// functions to it, usually its owner, so the functions of a new index gain no rights.
func (c *Catalog) ExpectCode(context.Context) (done func(), err error) { return func() {}, nil }
