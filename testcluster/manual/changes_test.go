package manual

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// Sections of docs/credentials.md.
const (
	newAuthority = "Replacing the certificate authority"
	newPassword  = "Changing the password of mtmd"
	newAddress   = "Changing the address of a node"
)

// TestChangesOfARunningCluster has one cluster go through all recipes that must not interrupt it.
func TestChangesOfARunningCluster(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	p, s := readPage(t, manualPath), newSite(t)
	for id := 1; id <= 3; id++ {
		s.bootServer(fmt.Sprint("db", id))
	}
	s.follow(p.take("Three nodes", 3)...)
	s.follow(p.take("First steps", 1)...)
	s.query(1, "GRANT ALL ON greeting TO app")

	replacesAuthority(s, p.take(newAuthority, 5))
	changesPassword(s, p.take(newPassword, 3))
	balances(s, readPage(t, checkout+"/docs/balancers.md"))
	changesAddress(s, p.take(newAddress, 2))
	require.Contains(t, s.operator.run("mtmctl wait healthy --timeout 1min; mtmctl check"), "MTM OK")
}

// requireServing has an application commit on these nodes.
func (s *site) requireServing(ids ...int) {
	s.t.Helper()
	for _, id := range ids {
		s.operator.run(fmt.Sprintf(`PGPASSWORD='its own' psql -X -h db%d -p 5433 -U app shop -c "INSERT INTO greeting VALUES ('on')"`, id))
	}
}

func replacesAuthority(s *site, blocks []string) {
	s.follow(blocks[0])
	s.operator.run("mkdir both; cp new-certs/admin.* both; cat certs/ca.crt new-certs/ca.crt >both/ca.crt")
	s.follow(blocks[1])
	for _, block := range blocks[2:4] {
		for _, name := range machinesOf(block) {
			s.machines[name].run(block)
			s.operator.run("mtmctl crosscheck --cert-dir both") // each node dials each other anew
			s.requireServing(1, 2, 3)
		}
	}
	s.follow(blocks[4])
	s.operator.fails("mtmctl nodes --cert-dir old-certs --ca certs/ca.crt", exitNotReachable, "")
}

func changesPassword(s *site, blocks []string) {
	for id := 3; id >= 1; id-- {
		forNode := strings.NewReplacer("db3", fmt.Sprint("db", id), "drain 3", fmt.Sprint("drain ", id), "$EDITOR", `sed -i 's/password=[^"]*/password=changed/'`)
		s.follow(forNode.Replace(blocks[0]))
		s.requireServing(1+id%3, 1+(id+1)%3)
		s.machines[fmt.Sprint("db", id)].answers = "changed\nchanged\n"
		s.follow(forNode.Replace(blocks[1]), blocks[2])
		s.requireServing(1, 2, 3)
	}
	s.operator.fails("psql -X -h db1 -p 5433 shop -c ''", 2, "password authentication failed")
	s.operator.run("echo '*:*:*:mtm:changed' >certs/pgpass; mtmctl cert bundle; mtmctl verify")
}

func changesAddress(s *site, blocks []string) {
	db3 := s.machines["db3"]
	s.operator.fails("mtmctl move-node 3=db9:7433", exitNotReachable, "must run at its new address")
	s.operator.fails("mtmctl move-node 3="+s.network+"3:7433", exitPrecheck, "still sends clients to postgres://db3:5433")
	s.operator.run("mtmctl drain 3")
	db3.run("echo db9 >/etc/hostname")
	s.follow(blocks[0])
	s.requireServing(1, 2)
	s.operator.run("mtmctl move-node 3=db9:7433 --dry-run; ! mtmctl nodes | grep db9")
	require.Contains(s.t, s.follow(blocks[1]), "3 nodes")
	s.await("mtm.nodes()", func() bool {
		return strings.Contains(s.query(2, "SELECT conninfo FROM mtm.nodes() WHERE id = 3"), "db9:5433")
	})
	s.machines["db1"].run("systemctl restart mtmd")
	s.operator.run("mtmctl wait online; mtmctl verify --node 1=db1:7433")
	s.requireServing(1, 2, 9)
}
