// # Terms
//
// docs/glossary.md defines the terms of the whole project. This package uses these most:
//
//   - A member is a node of the current generation, and a configured node that is no member is excluded.
//   - A donor is a member that has every commit from before its generation. The other members recover from a donor.
//   - A campaign is a node's attempt to have a generation elected.
//   - A lease is a node's permission to serve reads. Each node that grants it promises not to vote for the holder's exclusion while it runs. The
//     holder needs a majority of such promises, so it can miss no commit (distance.go).
//   - The referee is a third process for a cluster of two nodes. Its grant lets one of them go on alone, and that node is then sole.
//   - A lull is a pause in commits before a planned change of generation, so that the change aborts none (lull.go).
//   - A forced quorum is an operator's order that a minority, the kept nodes, continue as the whole cluster without the lost nodes (force.go).
//   - An epoch is a range of generation numbers (mtm.Epoch). Each forced quorum begins a new one, with the forced generation.
//   - A node is sealed from its vote for a forced generation until it enters that epoch. It is superseded if a forced quorum has left it out. A
//     detached node is sealed or superseded.
//   - A node's pace is the latency measurements in its heartbeats (mtm.Pace). Its floor is the latency from which it may be excluded as slow.
//   - A node is loaded during heavy work: long DDL, a large transaction or much WAL. It is busy if its clients keep it working while no other node
//     writes.
//   - A member is accused if another reports it as outvoted (unable to apply rows that a majority has prepared) or as overdue (late to recover after
//     rejoining).
package generations
