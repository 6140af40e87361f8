package logrep

import "context"

// ExpectCode prepares for an index that is created outside replication: until done is called, appliers treat every table as one whose rows run
// users' code. It returns when the transactions that appliers began before are applied. Call done once the index is in the catalog.
func (c *Catalog) ExpectCode(ctx context.Context) (done func(), err error) {
	return c.shared.ExpectCode(ctx)
}
