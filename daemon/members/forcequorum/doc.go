// Package forcequorum is a node's part in a forced quorum: it answers mtmctl force-quorum, and finds out whether a quorum was forced
// without this node.
//
// It decides nothing: the rules are in coordinator/force.go, and the argument is in docs/contributing/design-generations.md.
package forcequorum
