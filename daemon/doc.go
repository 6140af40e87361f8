// Package daemon is the folder of what only mtmd runs. Its packages make up one running node: the engine that drives the state machine, the
// node's configuration and stored identity, and what all other parts use, such as events, metrics and fail points. The folders adminserver,
// health, jobs, locking and members build on them.
package daemon
