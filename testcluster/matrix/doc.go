// Package matrix runs every kind of SQL statement on a cluster and on one plain PostgreSQL, and compares their catalogs and rows. It holds tests only.
//
// A sample is one statement, with the objects that it needs. Each command tag in the server's own list must have a sample. A cell is a sample in
// one place, such as a function, run by one role on one kind of cluster. It passes in one of three ways:
//
//   - The cluster answers as the plain server does, and every node then equals that server.
//   - The cluster refuses the statement, no node has changed, and the sample lists that refusal.
//   - Only the session's node has changed, and the sample is listed as local.
//
// See docs/contributing/testing-sql.md.
package matrix
