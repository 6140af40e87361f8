// Package channel is mtmd's side of the channel by which SQL functions ask it. sql/schema/channel.sql is the other side and has the format,
// and docs/contributing/design-sql.md has the design.
//
// A mailbox is a file of PostgreSQL's with one line, which mtmd reads and writes by SQL. A process writes its Request into one, announces the
// request's Address, and waits for a line in another. The receiver is the Desk of the database, or the gateway of the process's session.
//
// Invariants:
//
//   - Any role can announce an Address, but only a superuser's code can write a mailbox. So Fetch returns only what mtm's own functions
//     have sent, from that process and to that receiver.
//   - A Desk returns a request once, and no other Desk returns it.
//   - An answer counts only for the request whose ID it has.
package channel
