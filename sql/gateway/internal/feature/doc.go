// Package feature has the gateway's small features, one in each file. A feature adds the gateway's own SQL to the plan of a client's
// statement, for one subject. The larger ones are the packages below this one.
package feature
