// Package jobs is the folder of the parts of mtmd that do work on every node which a replicated transaction cannot do alone: creating
// databases, concurrent index builds, ANALYZE, sequence ranges, NOTIFY and the guard of change feeds.
package jobs
