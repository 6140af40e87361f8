// Package node is the folder of what one running node consists of: the engine that drives the state machine, the node's settings and
// stored identity, and what all other parts of mtmd use: sessions in PostgreSQL, events, metrics and fail points.
package node
