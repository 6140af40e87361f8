// Package disks watches the disks of data_dir, of PostgreSQL's data and of its WAL, and keeps a full one usable.
//
// Logical decoding writes files, so a node without any free space could not even commit a DROP TABLE. Each disk that gets low on space is
// therefore given a reserve: files of no use, called pieces, which are emptied when the space is needed.
//
//   - A disk is full when only its reserve is left. The node then refuses statements that add rows, or they would use up what is released.
//   - Half of the pieces are released as soon as the free space runs out.
//   - Other programs and other nodes' commits may use that up. So the other half is released piece by piece, and only for a statement that may
//     free space, for a recovery, or for a PostgreSQL that is down.
//
// No guarantee depends on this package: at worst a disk is full as it would be without a reserve.
package disks
