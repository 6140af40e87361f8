// Package wire frames the messages of PostgreSQL's frontend/backend protocol (PostgreSQL manual, "Message Formats"): Reader cuts a
// stream into messages, and the Append functions build them.
//
// It keeps no state of a session, and never buffers a message whole because its length field says that it is long.
package wire
