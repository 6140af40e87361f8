// Package setup prepares one machine for mtmd: its system user, certificate, configuration and service, and the settings, role, database and
// pg_hba.conf line of the PostgreSQL beside it. A Bundle carries what the machine needs from the operator's certificate directory.
//
// Inspect only reads, and returns the changes that are missing. Each change is atomic and is derived from the machine's state, so a run that was
// interrupted can be repeated. What the operator has configured stays: a value is changed only if mtmd cannot work with it.
// No password or key appears in a plan or in SQL.
package setup
