// Package postgres opens mtm's own sessions, all with the same settings and notation for values, and has the queries that capture, apply
// and recovery share: about prepared transactions, lock waits, replication origins and WAL.
package postgres
