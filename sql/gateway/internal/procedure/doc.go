// Package procedure lets procedures and DO blocks commit. docs/contributing/design-sql.md has the design.
//
// A copy is a procedure in schema mtm that has an original's parameters and source, with hooks around each COMMIT. PostgreSQL lets code commit
// only if a static CALL or DO in PL/pgSQL has led to it. In a copy, each of those leads to another copy, or is put into a subtransaction, in which
// PostgreSQL refuses to commit. So no COMMIT runs without its hooks.
//
// While the hook waits inside a COMMIT, the session reads no statement from its connection. The gateway gives it orders through a mailbox of package channel instead.
package procedure
