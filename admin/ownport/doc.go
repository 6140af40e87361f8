// Package ownport closes PostgreSQL's own port to ordinary roles, finds the rules that open it, and opens it again.
//
// A role is privileged if it is a superuser or has REPLICATION, and otherwise ordinary. An opening is a rule of pg_hba.conf that admits an
// ordinary role to a replicated database over TCP. Closing narrows each opening, in its place, to the privileged roles that it covered. So it
// admits nobody anew, and a privileged role logs in by the same rule as before. The original stays as a comment, from which Open restores it.
//
// A server is prepared if it has the role schema.DirectRole. mtmd edits the rules of no other server.
package ownport
