// Package pgtest is the harness for the tests of logrep: two real PostgreSQL servers for each test binary, databases of its own for each
// test, and a Pair of nodes for which the test plays the coordinator. Only tests import it.
package pgtest
