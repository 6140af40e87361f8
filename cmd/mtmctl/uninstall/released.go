// Package uninstall keeps the released names of mtm/internal/operator/uninstall and mtm/internal/cluster/teardown,
// where they are documented. It adds nothing.
package uninstall

import (
	"mtm/internal/cluster/teardown"
	"mtm/internal/operator/uninstall"
)

// The released types.
type (
	Direct  = teardown.Direct
	Options = uninstall.Options
	Plan    = uninstall.Plan
	Server  = uninstall.Server
)

// The released functions.
var (
	AtURL   = uninstall.AtURL
	NewPlan = uninstall.NewPlan
)
