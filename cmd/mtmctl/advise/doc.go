// Package advise reads one database, on a plain server or in a cluster, and names what needs one writer, needs care, or is refused.
//
// It has two sources: the catalogs, and the top-level statements in pg_stat_statements. Texts are read with PostgreSQL's lexer and
// matched against a table of rules (rules.go); what each kind of finding means is in another table (kinds.go). A rule sees tokens,
// not what they resolve to, nor which statements share a transaction. Where that leaves doubt, it reports.
//
// Invariants:
//
//   - It only reads, needs no privilege, and runs no code of the database's users.
//   - Whatever it could not read is a Gap of the report, and the verdict's line names every gap.
//   - No text of the database reaches a report with a control character in it.
//
// Left out: mtm's own objects and statements (own.go), temporary objects, and extensions' views and functions in C. Their other routines,
// and a migration's one-off statements, count only if they are refused. What setup and init-cluster report too comes from package obstacle.
package advise
