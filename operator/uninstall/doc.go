// Package uninstall takes mtm out of the servers of a cluster, through their mtmd or on direct connections. It is the work of mtmctl uninstall
// and mtmctl finish-restore.
//
// It keeps no state. Each step leaves the servers so that a new plan can be made and carried out, and the order keeps two promises:
//
//   - No member forgets its cluster before all members have stopped committing, and have finished what was prepared. So all hold the same rows.
//   - No server loses schema mtm before the positions of all servers' sequences are known. So each gets the furthest.
package uninstall
