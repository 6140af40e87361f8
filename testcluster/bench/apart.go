package main

import (
	"context"
	"fmt"
	"time"

	"mtm/testcluster/devcluster"
)

// What writers whose rows rarely meet must keep of the newest release's rate.
var (
	oneNodeTarget  = target{direction: atLeast, required: 0.95}
	allNodesTarget = target{direction: atLeast, required: 0.85}
)

// farLink is the delay of each link, one way.
const farLink = 20 * time.Millisecond

// oneNode compares each transaction of the shop with the same under an earlier mtmd.
func (l *lab) oneNode(ctx context.Context) ([]goal, error) {
	clients, seconds := l.clientCounts(16)[0], l.turnSeconds(5)
	var contests []contest
	for _, cell := range shopCells {
		if cell.nodes == 1 {
			contests = append(contests, l.shopContest(ctx, cell, clients, seconds, oneNodeTarget))
		}
	}
	method := fmt.Sprintf("The shop, as a role that owns its tables. %s on one node, runs of %d s.", clientsText(clients), seconds)
	return l.besideEarlier(ctx, withoutTurns, func(systems []*system) ([]goal, error) {
		for _, s := range systems {
			if err := l.openWarmShop(ctx, s, 1, clients); err != nil {
				return nil, err
			}
		}
		return l.runContests("Writers on one node", method, systems, contests)
	})
}

// allNodes compares writers on all nodes, whose rows rarely meet, with the same under an earlier mtmd.
func (l *lab) allNodes(ctx context.Context) ([]goal, error) {
	return l.writeApart(ctx, "Writers on all nodes", 0)
}

// farNodes is allNodes over slow links.
func (l *lab) farNodes(ctx context.Context) ([]goal, error) {
	return l.writeApart(ctx, "Writers on distant nodes", farLink)
}

// writeApart leaves the fault proxy out if link is 0.
func (l *lab) writeApart(ctx context.Context, title string, link time.Duration) ([]goal, error) {
	clients, seconds := l.clientCounts(16)[0], l.turnSeconds(6)
	order := shopCells[0]
	order.nodes = 3
	contests := []contest{
		l.shopContest(ctx, order, clients, seconds, allNodesTarget),
		{title: apartBlock.title, rate: allNodesTarget, turn: func(s *system) (sample, error) { return apartBlock.turn(ctx, s, seconds, 0) }},
	}
	method := fmt.Sprintf("The shop's orders have %s, shared among the nodes. For rows apart, %d sessions on each node update two of %d rows in a block. "+
		"An ordinary role runs both, in runs of %d s.", clientsText(clients), sessionsPerNode, blockAccounts, seconds)
	if link > 0 {
		method += fmt.Sprintf(" Each link takes %d ms one way.", link.Milliseconds())
	}
	return l.besideEarlierWith(ctx, withoutTurns, devcluster.Options{Nodes: order.nodes, NoProxy: link == 0}, func(systems []*system) ([]goal, error) {
		for _, s := range systems {
			err := l.openWarmShop(ctx, s, order.nodes, clients)
			if err == nil {
				err = s.fillForBlocks(ctx)
			}
			if err == nil && link > 0 {
				err = s.delay(ctx, 2*link)
			}
			if err != nil {
				return nil, err
			}
		}
		return l.runContests(title, method, systems, contests)
	})
}

// openWarmShop fills the shop, and runs orders that do not count, in which workers start and caches fill.
func (l *lab) openWarmShop(ctx context.Context, s *system, nodes, clients int) error {
	shop, err := l.openShop(ctx, s)
	if err != nil {
		return err
	}
	if _, err := shop.run(ctx, nodes, clients, 2, "--kind=order", l.shopScript()); err != nil {
		return err
	}
	return s.awaitCommits(ctx)
}

// shopContest needs systems whose shop is open.
func (l *lab) shopContest(ctx context.Context, cell shopCell, clients, seconds int, rate target) contest {
	return contest{title: cell.title, rate: rate, turn: func(s *system) (sample, error) {
		shop, err := sysbenchOn(s, ordinaryUser)
		if err != nil {
			return sample{}, err
		}
		one, err := shop.run(ctx, cell.nodes, clients, seconds, "--kind="+cell.kind, l.shopScript())
		if err != nil {
			return sample{}, err
		}
		return one, s.settle(ctx)
	}}
}
