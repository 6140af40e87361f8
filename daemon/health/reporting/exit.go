package reporting

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	ctl "mtm/admin"
	"mtm/daemon/store"
	"mtm/internal/mtm"
	"mtm/internal/network/cert"
	"mtm/internal/process/logkey"
	"mtm/internal/text/public"
)

// TellFailedStart is Reporter.Exiting for an mtmd that could not open its journal. peers overrides the stored addresses.
func TellFailedStart(stored store.Config, peers map[mtm.NodeID]string, certs cert.Files, why error, log *slog.Logger) {
	cluster := store.PeekCluster(stored)
	if cluster == nil {
		return
	}
	var told sync.WaitGroup
	for _, n := range cluster.Nodes {
		if n.ID != stored.NodeID && !n.Gone() {
			dial := func(mtm.NodeID) (*ctl.Conn, error) { return ctl.Dial(cmp.Or(peers[n.ID], n.Peer), int(n.ID), certs) }
			told.Go(func() { tellExit(context.Background(), n.ID, dial, public.Text(why), exitWait, log) })
		}
	}
	told.Wait()
}

// tellExit tells a node why this mtmd exits, for at most wait, even if ctx has ended.
func tellExit(ctx context.Context, to mtm.NodeID, dial ctl.Dialer, failure string, wait time.Duration, log *slog.Logger) {
	err := dial.Call(context.WithoutCancel(ctx), to, wait, func(ctx context.Context, conn *ctl.Conn) error { return conn.ReportExit(ctx, failure) })
	if err != nil {
		log.Debug("could not tell a node why mtmd exits", logkey.Node, to, logkey.Error, err)
	}
}
