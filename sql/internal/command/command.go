// Package command has the bits of statement.Commands that are no part of the public API.
package command

// SetsPath marks code that may change search_path or the role, if only for the transaction.
const SetsPath uint8 = 1 << 7
