package differential

import (
	"context"
	"fmt"

	"mtm/proto/mtmpb"
	"mtm/testcluster/devcluster"
)

// event is something that happens to the cluster between two transactions.
type event func(context.Context) error

// schedule gives the events that come before each transaction. A node that has been away recovers under the transactions that follow.
func (e *episode) schedule() (before [episodeLength][]event) {
	at := func(i int, what event) { before[i] = append(before[i], what) }
	whole := episodeLength / 2 // from here on, no node is away
	if e.losesNode() {
		leaves := e.rand.IntN(episodeLength / 2)
		returns := leaves + 3 + e.rand.IntN(8)
		online := returns + e.rand.IntN(4)
		at(leaves, e.stopNode)
		at(returns, e.startNode)
		at(online, e.awaitNode)
		whole = max(whole, online)
	}
	if e.addsNode() {
		at(max(whole, episodeLength-6), e.addNode)
	}
	if e.hasOneWriter() {
		at(whole, e.moveLeader)
		at(episodeLength-2, e.moveLeader)
	}
	return before
}

func (e *episode) stopNode(ctx context.Context) error {
	node := pick(e.rand, e.servers.cluster.Nodes())
	if node.ID == e.session.node || e.hasOneWriter() {
		e.session.close(ctx)
	}
	e.servers.away = node.ID
	switch e.rand.IntN(3) {
	case 0:
		e.announce("mtmd of node %d stops", node.ID)
		node.StopMtmd()
	case 1:
		e.announce("mtmd of node %d is killed", node.ID)
		node.KillMtmd()
	default:
		e.announce("mtmd and PostgreSQL of node %d are killed", node.ID)
		node.Kill()
	}
	return nil
}

func (e *episode) startNode(context.Context) error {
	e.announce("node %d starts again", e.servers.away)
	e.servers.cluster.Node(e.servers.away).Start()
	return nil
}

func (e *episode) awaitNode(ctx context.Context) error {
	e.announce("node %d must be online", e.servers.away)
	return e.checkAllNodes(ctx)
}

func (e *episode) checkAllNodes(ctx context.Context) error {
	if err := e.servers.rejoin(ctx); err != nil {
		return err
	}
	if err := e.servers.compare(ctx); err != nil {
		return err
	}
	return e.checkSequences(ctx)
}

// addNode makes the pinned setting that of the donor's database first, where a copy can learn it.
func (e *episode) addNode(ctx context.Context) error {
	if err := e.asSuperuser(ctx, []string{emptyUnpinned, "ALTER DATABASE postgres SET " + e.pin.String()}); err != nil {
		return err
	}
	e.announce("a node is added, as a copy of node %d", e.session.origin)
	adding, cancel := context.WithTimeout(ctx, 3*patience)
	defer cancel()
	id, err := e.servers.cluster.Dev().AddNode(adding, devcluster.AddOptions{Donor: e.session.origin})
	if err != nil {
		return fmt.Errorf("adding a node: %w", err)
	}
	e.servers.register(e.servers.cluster.Node(id))
	e.session.close(ctx)
	e.session.tally.features[addedNodes]++
	return e.checkAllNodes(ctx)
}

// moveLeader goes backwards through the nodes, so that one that was just added soon leads.
func (e *episode) moveLeader(ctx context.Context) error {
	if err := e.connect(ctx, ""); err != nil {
		return err
	}
	to := e.session.origin - 1
	if to == 0 {
		to = len(e.servers.gateways)
	}
	e.session.close(ctx)
	e.announce("node %d becomes the leader", to)
	if err := e.servers.switchOver(ctx, to); err != nil {
		return fmt.Errorf("moving the leader: %w", err)
	}
	e.session.tally.features[movedLeaders]++
	return e.checkSequences(ctx)
}

// switchOver asks node 1, and tries again if that fails, as the manual tells operators to.
func (s *servers) switchOver(ctx context.Context, to int) error {
	all, done, err := s.cluster.Dev().AdminNodes()
	if err != nil {
		return err
	}
	defer done()
	return poll(patience, func() error {
		ctx, cancel := context.WithTimeout(ctx, patience)
		defer cancel()
		_, err := all[0].Admin.Switchover(ctx, &mtmpb.SwitchoverRequest{To: uint32(to)})
		return err
	})
}
