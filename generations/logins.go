package generations

import "mtm/internal/mtm"

// This file excludes members whose PostgreSQL takes no login. Such a member serves no new client, and holds up all commits as soon as it needs
// another apply worker.
//
// The cause is often common to all nodes, which notice its beginning and its end at different times. So nothing is done before the set of those
// members has settled: it has stayed the same for longer than the nodes' tests of logins are apart.

const (
	// loginsSettle is after how many milliseconds the set has settled. The driver must test a login more often than that.
	loginsSettle = 6000
	// loginsHandOver is how many milliseconds a leader in the settled set then has to hand over, which unlike an exclusion aborts no commit.
	loginsHandOver = 1000
)

// logins is the set of members that take no login, and since when it has been that.
type logins struct {
	failing mtm.NodeSet
	since   uint64
}

// addMembersWithoutLogins marks the settled set for exclusion, if the cluster can go on without all of it.
func (m *Machine) addMembersWithoutLogins() {
	if failing := m.membersWith(func(p mtm.Pace) bool { return p.NoLogin }); failing != m.logins.failing {
		m.logins = logins{failing: failing, since: m.now}
	}
	l := m.logins
	if l.failing == 0 || m.now < l.since+loginsSettle+loginsHandOver || !m.MayExclude(l.failing) {
		return
	}
	for _, id := range l.failing.Minus(m.slowNodes()).IDs() {
		m.slow = append(m.slow, mtm.Slowness{Node: id, Symptom: mtm.SlowLogins, Millis: accusedMillis})
	}
}

// NoLogin returns the members that take no login, and whether that set has settled.
func (m *Machine) NoLogin() (nodes mtm.NodeSet, settled bool) {
	l := m.logins
	return l.failing, l.failing != 0 && m.now >= l.since+loginsSettle
}
