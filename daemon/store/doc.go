// Package store keeps what a node remembers about itself, in the journal's key-value state: its cluster, the list of nodes and its
// incarnation. Each write is durable when it returns. The keys and JSON fields are a stored format.
package store
