package logrep

import "mtm/logrep/rowsync"

// NewRowSync calls [rowsync.New].
func NewRowSync(cfg Config) *rowsync.Node { return rowsync.New(cfg.inner()) }
