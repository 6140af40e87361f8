package overview

import (
	"fmt"

	"mtm/internal/pg/pgversion"
)

var oldPostgres = Declare(Declaration{
	Section: OfConfiguration, Code: "old_postgresql", Severity: Notice, Page: "upgrade-postgresql.md",
	Meaning: "The node's PostgreSQL lacks fixes for prepared transactions after a crash, on which every commit relies. Only `mtmctl check` shows it.",
	Remedy:  "Install the minor release that the message names, or a later one, on one node after the other.",
})

// Outdated names the nodes whose PostgreSQL should be updated.
func (o Overview) Outdated() (all []Warning) {
	for _, n := range o.Nodes {
		if n.Postgres == nil {
			continue
		}
		if has := pgversion.Parse(n.Postgres.Version); has.Advised() != has {
			all = append(all, oldPostgres.About(n.ID,
				fmt.Sprintf("PostgreSQL %v can mishandle prepared transactions after a crash: update it to %v or later", has, has.Advised()), ""))
		}
	}
	return all
}
