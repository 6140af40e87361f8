package admin

import (
	"context"

	"mtm/proto/mtmpb"
)

// ExchangeConfig gives the node entries about PostgreSQL's settings, and returns all that it has then.
func (c *Conn) ExchangeConfig(ctx context.Context, entries []*mtmpb.ConfigEntry) ([]*mtmpb.ConfigEntry, error) {
	all, err := mtmpb.NewServerConfigClient(c.conn).ExchangeConfig(ctx, &mtmpb.ConfigEntries{Entries: entries})
	return all.GetEntries(), c.explain(err)
}

// InspectConfig describes settings of the node's PostgreSQL, as they would be with the proposed entries.
func (c *Conn) InspectConfig(ctx context.Context, names []string, proposed []*mtmpb.ConfigEntry) (*mtmpb.NodeConfig, error) {
	config, err := mtmpb.NewServerConfigClient(c.conn).InspectConfig(ctx, &mtmpb.InspectConfigRequest{Names: names, Proposed: proposed})
	return config, c.explain(err)
}
