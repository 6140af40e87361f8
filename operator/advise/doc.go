// Package advise reads one database, on a plain server or in a cluster, and concludes what its application needs in a cluster (verdict.go).
//
// It has two sources: the catalogs, and the top-level statements in pg_stat_statements. Texts are read with PostgreSQL's lexer and
// matched against rules (rules.go, tables.go), and statements are judged by their duration and rate (load.go); what each kind of finding
// means is in a table (kinds.go). A rule sees tokens, not what they resolve to, nor which statements share a transaction.
// Where that leaves doubt, it reports at the level Care, which decides no verdict.
//
// Invariants:
//
//   - It only reads, needs no privilege, and runs no code of the database's users.
//   - Whatever it could not read is a Gap of the report, and the verdict's line names every gap.
//   - No text of the database reaches a report with a control character in it.
//
// Left out: mtm's own objects and statements (own.go), temporary objects, extensions' views and functions in C, and their other routines
// unless something calls them (sources.go). A migration's one-off statements count only if they are refused.
// What setup and init-cluster report too comes from package obstacle.
package advise
