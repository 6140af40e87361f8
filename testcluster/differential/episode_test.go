package differential

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// episodeLength is the number of generated transactions in an episode.
const episodeLength = 30

// episode is a series of transactions on an empty database, all decided by one seed.
type episode struct {
	*generator
	seed    uint64
	session *session
	servers *servers
	script  []string // what was done so far, for psql
	latest  int      // where in script the latest transaction begins
}

// run returns the first finding. If the seed is odd, a node is away for a while, and recovers under the transactions that follow.
// In two of four episodes, an ordinary role owns the fixture and runs most sessions.
func (e *episode) run(ctx context.Context) error {
	leaves, returns, online := -1, -1, -1
	if e.seed%2 == 1 {
		leaves = e.rand.IntN(episodeLength / 2)
		returns = leaves + 3 + e.rand.IntN(8)
		online = returns + e.rand.IntN(4)
	}
	setup, users := fixture, []string{""}
	if e.seed%4 >= 2 {
		setup, users = slices.Concat(fixture, ownersFixture), []string{"", owner, owner, owner}
	}
	if err := e.connect(ctx, ""); err != nil {
		return err
	}
	if err := e.mustCommit(ctx, setup); err != nil {
		return err
	}
	for i := range episodeLength {
		if i == leaves {
			e.stopNode(ctx)
		}
		if i == returns {
			e.log(fmt.Sprintf("-- node %d starts again", e.servers.away))
			e.servers.cluster.Node(e.servers.away).Start()
		}
		if i == online {
			e.latest = len(e.script)
			e.log(fmt.Sprintf("-- node %d must be online", e.servers.away))
			if err := e.servers.rejoin(ctx); err != nil {
				return err
			}
			if err := e.servers.compare(ctx); err != nil {
				return err
			}
		}
		if err := e.step(ctx, users); err != nil {
			return err
		}
	}
	if err := e.connect(ctx, ""); err != nil {
		return err
	}
	return e.mustCommit(ctx, cleanup)
}

func (e *episode) step(ctx context.Context, users []string) error {
	if e.session.gateway == nil || e.oneIn(4) {
		if err := e.connect(ctx, pick(e.rand, users)); err != nil {
			return err
		}
	}
	drafting, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	txn, err := e.transaction(drafting, e.session.plain)
	if err != nil {
		return fmt.Errorf("drafting a transaction: %w", err)
	}
	e.latest = len(e.script)
	result, err := e.play(ctx, txn)
	if err == nil && result == prepared {
		result, err = e.endPrepared(ctx)
	}
	if err != nil {
		return err
	}
	e.session.tally.ended(txn, result, e.servers.away != 0, e.session.user)
	if err := e.servers.compare(ctx); err != nil || result != committed || !strings.Contains(txn.String(), "fixture.ballast") {
		return err
	}
	_, err = e.play(ctx, single(emptyBallast)) // keeps comparisons cheap
	return err
}

// endPrepared needs a superuser if the transaction was prepared as another role than the session's.
func (e *episode) endPrepared(ctx context.Context) (outcome, error) {
	end := single(pick(e.rand, []string{"COMMIT", "COMMIT", "ROLLBACK"}) + " PREPARED 'differential'")
	result, err := e.play(ctx, end)
	if err != nil {
		return result, err
	}
	var left bool
	if err := e.session.plain.QueryRow(ctx, "SELECT EXISTS (SELECT FROM pg_catalog.pg_prepared_xacts)").Scan(&left); err != nil || !left {
		return result, err
	}
	if err := e.connect(ctx, ""); err != nil {
		return result, err
	}
	return e.play(ctx, end)
}

func (e *episode) play(ctx context.Context, txn transaction) (outcome, error) {
	e.log(txn.String())
	result, err := e.session.run(ctx, txn)
	if result == refused { // so that a replay of the script on a plain server skips it, too
		e.script[len(e.script)-1] = "/* refused:\n" + txn.String() + "\n*/"
	}
	return result, err
}

func (e *episode) mustCommit(ctx context.Context, script []string) error {
	for _, sql := range script {
		e.latest = len(e.script)
		result, err := e.play(ctx, single(sql))
		if err != nil {
			return err
		}
		if result != committed {
			return fmt.Errorf("%s: %s", result, sql)
		}
	}
	return e.servers.compare(ctx)
}

func (e *episode) connect(ctx context.Context, user string) error {
	node := pick(e.rand, e.servers.present())
	e.log(fmt.Sprintf(`\connect :node%d`, node))
	if user != "" {
		e.log(`\connect - ` + user)
	}
	e.session.user = user
	return e.session.open(ctx, node)
}

func (e *episode) stopNode(ctx context.Context) {
	node := pick(e.rand, e.servers.cluster.Nodes())
	if node.ID == e.session.node {
		e.session.close(ctx)
	}
	e.servers.away = node.ID
	switch e.rand.IntN(3) {
	case 0:
		e.log(fmt.Sprintf("-- mtmd of node %d stops", node.ID))
		node.StopMtmd()
	case 1:
		e.log(fmt.Sprintf("-- mtmd of node %d is killed", node.ID))
		node.KillMtmd()
	default:
		e.log(fmt.Sprintf("-- mtmd and PostgreSQL of node %d are killed", node.ID))
		node.Kill()
	}
}

func (e *episode) log(entry string) { e.script = append(e.script, entry) }
