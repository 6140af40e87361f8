// Package localpg opens the daemon's own sessions in the local PostgreSQL, and spaces out their ends during a shutdown.
package localpg
