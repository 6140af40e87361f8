package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"mtm/admin"
)

const (
	dropWait     = 45 * time.Second
	unneededWait = 30 * time.Second
)

// Dropped is what came of Drop.
type Dropped struct {
	Dropped    int      `json:"dropped"`
	GenNum     uint64   `json:"gen_num"`
	Configured []int    `json:"gen_configured"`
	NeededBy   []string `json:"needed_by,omitempty"` // nodes on which transactions in doubt count on it, or that do not say
}

// ErrDropsItself: only the node that is to be dropped was given.
var ErrDropsItself = errors.New("a node cannot drop itself")

// Drop has the nodes, asked one after the other until one does it, go on without node id. It returns when no transaction that counts on
// that is in doubt on them, or after a while. The error is that of the last node that answered.
func Drop(ctx context.Context, nodes []admin.Node, id int) (r Dropped, err error) {
	return DropWithProgress(ctx, nodes, id, func(string) {})
}

// DropWithProgress is Drop, and tells report of each step that takes longer than a second.
func DropWithProgress(ctx context.Context, nodes []admin.Node, id int, report func(line string)) (r Dropped, err error) {
	others := Without(nodes, id)
	reportIfSlow(report, fmt.Sprintf("waiting for the other nodes to elect a generation without node %d", id), func() { err = AskToDrop(ctx, others, id, &r) })
	if err == nil {
		reportIfSlow(report, fmt.Sprintf("waiting for the transactions that count on node %d", id), func() { r.NeededBy = waitUnneeded(ctx, others, id) })
	}
	return r, err
}

func reportIfSlow(report func(string), line string, step func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		step()
	}()
	select {
	case <-done:
	case <-time.After(time.Second):
		report(line)
		<-done
	}
}

// Without returns a copy of nodes that lacks node id.
func Without(nodes []admin.Node, id int) []admin.Node {
	return slices.DeleteFunc(slices.Clone(nodes), func(n admin.Node) bool { return n.ID == id })
}

// AskToDrop is the first step of Drop: it asks others in turn until one drops node id, and stores that answer in r.
func AskToDrop(ctx context.Context, others []admin.Node, id int, r *Dropped) error {
	ctx, cancel := context.WithTimeout(ctx, dropWait)
	defer cancel()
	err := fmt.Errorf("%w: specify a node other than %d with --node", ErrDropsItself, id)
	for _, n := range others {
		failed := n.Admin.Call(ctx, "drop_node", map[string]int{"drop": id}, r)
		if failed == nil {
			return nil
		}
		if !errors.Is(failed, admin.ErrNotReachable) || errors.Is(err, ErrDropsItself) {
			err = failed
		}
	}
	return err
}

// waitUnneeded waits until no node has a transaction in doubt that counts on a node that was dropped, and returns those that may
// still have one.
func waitUnneeded(ctx context.Context, others []admin.Node, id int) []string {
	ctx, cancel := context.WithTimeout(ctx, unneededWait)
	defer cancel()
	again := time.NewTicker(100 * time.Millisecond)
	defer again.Stop()
	for {
		need := neededBy(ctx, others, id)
		if len(need) == 0 || ctx.Err() != nil {
			return need
		}
		select {
		case <-again.C:
		case <-ctx.Done():
			return need
		}
	}
}

// neededBy asks all nodes at once.
func neededBy(ctx context.Context, others []admin.Node, id int) (need []string) {
	ctx, cancel := context.WithTimeout(ctx, AskWait)
	defer cancel()
	counts := make([]bool, len(others))
	var asking sync.WaitGroup
	for i, n := range others {
		asking.Go(func() {
			var r struct {
				CountsOn []int `json:"counts_on"`
			}
			err := n.Admin.Call(ctx, "status", nil, &r)
			counts[i] = err != nil || slices.Contains(r.CountsOn, id)
		})
	}
	asking.Wait()
	for i, n := range others {
		if counts[i] {
			need = append(need, n.Peer)
		}
	}
	return need
}
