// Package repairer is the policy of mtmctl repair and mtmctl verify --repair-from. It compares the nodes with package verify, plans what
// each must change, has the operator confirm the plan, and asks the nodes to carry it out. Their part is in daemon/health/repair.
//
// A repair fails closed. It records a refusal and leaves the data alone where the vote cannot tell which version is right, or where the
// plan would break a foreign key. While anything is refused, no node gets a fresh copy, and no incident is cleared.
package repairer
