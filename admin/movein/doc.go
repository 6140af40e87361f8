// Package movein compares what a PostgreSQL server did for its clients with what they get from a node: who may log in, and which
// databases are replicated. mtmctl setup, the checks of init-cluster and add-node, and a node's status all ask it.
//
// It only reads. Where a rule of pg_hba.conf cannot be translated exactly, the result admits fewer clients, and says so.
package movein
