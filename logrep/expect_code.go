package logrep

import "context"

// ExpectCode does nothing.
//
// Deprecated: no call is needed before an index is created. Replicated rows are always written with the rights of the role that controls the table,
// usually its owner, so the functions of a new index gain no rights.
func (c *Catalog) ExpectCode(context.Context) (done func(), err error) { return func() {}, nil }
