package container

import (
	"context"
	"os"
	"time"

	"mtm/admin"
	"mtm/internal/process/retry"
	"mtm/proto/mtmpb"
)

// reliefWait bounds how long a container that was told to stop keeps serving, because the other nodes cannot go on without it. A pod that
// restarts has a new address, and Kubernetes' DNS may give out the old one for 30 s more.
const reliefWait = 45 * time.Second

// awaitRelief delays a stop until the other nodes can go on without this one, for at most reliefWait. An orchestrator may stop a node while
// another node or the referee is still restarting, and unlike an operator it cannot be refused.
func (n *node) awaitRelief(ctx context.Context) {
	nodes, err := n.listedNodes()
	if err != nil || len(nodes) < 3 && os.Getenv("MTM_REFEREE") == "" { // so few nodes can never spare one
		return
	}
	conn, err := admin.Dial(n.self.Peer, n.self.ID, n.certs)
	if err != nil {
		return
	}
	defer func() { _ = conn.Close() }()
	ctx, cancel := context.WithTimeout(ctx, reliefWait)
	defer cancel()
	for told := false; ; told = true {
		state, err := conn.StartDrain(ctx, &mtmpb.StartDrainRequest{DryRun: true})
		if err != nil || !state.GetOnline() || state.GetObstacle() == "" {
			return
		}
		if !told {
			n.log.Warn("waiting to stop, because the other nodes cannot go on without this node", "cause", state.GetObstacle(), "at_most", reliefWait)
		}
		if retry.Pause(ctx, lookEvery) != nil {
			return
		}
	}
}
