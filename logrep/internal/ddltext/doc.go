// Package ddltext reads the messages that describe a DDL statement, and splits and rewrites its text for replay on another node. It works on
// PostgreSQL's tokens, and runs no SQL.
package ddltext
