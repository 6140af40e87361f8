// Package databases knows which databases the node replicates beside their home, and creates, adds, renames and drops them on all nodes.
//
// Each such change is an order (schema.DatabaseOrder) in an ordinary transaction of the home. What no transaction can contain is done to
// a database with a hidden name: a new one is complete before the transaction renames it, and a dropped one is removed after the
// transaction has hidden it. So an order has its effect on all nodes or on none, and recovery repeats it in its place among the others.
//
//   - D1. A database is found by its OID, which the home lists with its ID. No connection goes to another database of the same name.
//   - D2. A template is at the same point of the cluster's order on all nodes. A commit there needs every member, and each member keeps
//     it out from before its copy until the order has ended: by counting connections at first, and then by PostgreSQL's lock.
//   - D3. A hidden database belongs to an order that is being arranged or is prepared, or is the copy of a new node. Any other is swept away.
//   - D4. A database that is being added is noted in the home, and then gets schema mtm, before its order counts. If the node is online
//     and that order is neither arranged, prepared nor committed, the schema is swept out again.
package databases
