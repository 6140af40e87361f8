// Package hba reads rules in the syntax of PostgreSQL's pg_hba.conf, and finds the one that applies to a connection (PostgreSQL manual,
// "The pg_hba.conf File").
//
// A line either means the same as in PostgreSQL, or causes an error with its line number: no line is skipped. The package authenticates nobody;
// the gateway enforces what a Rule demands.
package hba
