// Package admin is the client with which mtmctl and mtmd call a node. It has the connection (Conn), the ways to call one node or several
// (Dialer, Ask, Each, While), the requests and answers, and the functions with which a node registers the services that answer them.
//
// It never talks to PostgreSQL; each node's mtmd does. Procedures of several steps belong to its callers.
package admin
