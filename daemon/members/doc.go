// Package members is the folder of the parts of mtmd that change who belongs to the cluster and who leads it: adding, dropping, draining
// and discarding nodes, forced quorums, uninstalling, and the leader. [mtm/generations] decides which nodes may commit now.
package members
