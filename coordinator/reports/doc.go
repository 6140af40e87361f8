// Package reports checks SERIALIZABLE transactions that only read against the writers of other nodes. It is pure, and each node has one Checker.
//
// A report is such a transaction. Package certify keeps the writers in a serial order, so a report is right if its snapshot has, with each writer,
// all that precede it. An inversion is a time in which that may not hold on this node: a writer may be visible, and one that precedes it is not.
// U precedes T in two ways:
//
//   - T has seen U. Then U was decided before T was prepared, so it has arrived here before T.
//   - U has read what T wrote without seeing it. Then both are of one node, whose PostgreSQL knows it by row. U carries a Claim, which names the
//     transactions that it may precede so.
//
// A report fails if its snapshot lies in an inversion. An inversion may begin before U arrives, and a report may have committed in it. Then U is
// refused. So a writer fails only if it is a pivot, which has a read-write conflict with an earlier commit, or if another was prepared, committed
// and read in the time that its own PREPARE TRANSACTION took to get here.
package reports
