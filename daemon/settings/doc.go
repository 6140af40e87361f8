// Package settings reads and changes the settings of the whole cluster, which are rows of mtm.cluster_settings.
//
// A change is a replicated transaction that counts as DDL, so it is ordered with all other commits and reaches nodes that were offline.
// The cache is read again after each commit with DDL, and is therefore current when the change returns.
package settings
