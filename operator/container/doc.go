// Package container is the main process of the container image. It prepares the volume (volume.go), runs PostgreSQL and mtmd (run.go), and
// makes a cluster of the listed nodes (form.go). It has pgBackRest take backups (backup.go) and restore them (restore.go).
// docs/containers.md describes it for users.
//
// It has only its node's certificate, and destroys no data. Three rules keep it from making a second cluster:
//
//   - Only the lowest listed node creates one, and only when every other listed node has answered that it is empty. Silence is no answer.
//   - Every other empty node is added by a member.
//   - A node is empty only if no other directory of its volume has a server (layout.go).
package container
