// Package events keeps the node's history for mtmctl events and mtm.events: a bounded list in a file of data_dir, so that it survives
// restarts and does not need PostgreSQL.
//
// Any part of the daemon records an event by logging at level INFO or above with the key Key:
//
//	log.Info("draining: new sessions are turned away", events.Key, overview.EventDrain, "timeout", timeout)
//
// The message and the other attributes become the event's text, whatever log_level is. Any role can read that text. So pass an error
// as an error, of which the event gets only what package public allows, and never as a string. Recording never waits for the disk and
// never fails, and nothing in the protocol depends on it.
package events

// Key is the log attribute that makes a log record an event. Its value is an overview.EventKind.
const Key = "event"
