// Package postgres has the helpers and queries that capture, apply and recovery share: about prepared transactions, lock waits, replication
// origins and WAL.
package postgres
