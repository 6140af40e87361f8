// Package repair is the node's part in mtmctl verify --repair-from and --clear-incidents. It runs package rowsync against another node,
// serves that node's reads, and keeps the record of incidents: writes that bypassed the gateway, and differences that the scrub has found.
//
// A node takes part in one repair at a time, as its target or as its source.
package repair
