package logrep

import "mtm/logrep/rowsync"

// NewRowSync returns the Node through which a table on this node is compared with another node's copy, and repaired. See [rowsync.New].
func NewRowSync(cfg Config) *rowsync.Node { return rowsync.New(cfg.inner()) }
