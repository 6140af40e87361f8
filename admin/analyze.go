package admin

import (
	"context"

	"mtm/proto/mtmpb"
)

// Analyze has the node repeat a client's ANALYZE. Nodes call it for each other.
func (c *Conn) Analyze(ctx context.Context, req *mtmpb.AnalyzeRequest) (*mtmpb.AnalyzeResponse, error) {
	answer, err := mtmpb.NewStatisticsClient(c.conn).Analyze(ctx, req)
	return answer, c.explain(err)
}
