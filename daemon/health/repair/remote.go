package repair

import (
	"context"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"mtm/internal/mtm"
	"mtm/logrep/rowsync"
	"mtm/proto/mtmpb"
)

// remote is the rowsync.Source that calls ReadTable on another node.
type remote struct {
	node   mtm.NodeID
	core   Core // of this node
	stream grpc.BidiStreamingClient[mtmpb.ReadTableRequest, mtmpb.ReadTableResponse]
	cancel context.CancelFunc
}

func openRemote(ctx context.Context, client mtmpb.RepairClient, node mtm.NodeID, core Core, table string, salvage bool) (_ rowsync.Source, err error) {
	r := &remote{node: node, core: core}
	ctx, r.cancel = context.WithCancel(ctx)
	if r.stream, err = client.ReadTable(ctx); err != nil {
		err = r.explain(err)
	} else {
		_, err = r.ask(ctx, &mtmpb.ReadTableRequest{Step: &mtmpb.ReadTableRequest_Open{Open: table}, Salvage: salvage})
	}
	if err != nil {
		r.Close()
		return nil, err
	}
	return r, nil
}

func (r *remote) Close() { r.cancel() }

func (r *remote) ask(ctx context.Context, req *mtmpb.ReadTableRequest) (*mtmpb.ReadTableResponse, error) {
	defer context.AfterFunc(ctx, r.cancel)()
	_ = r.stream.Send(req) // Recv has the cause of a failure
	return r.receive(ctx)
}

func (r *remote) receive(ctx context.Context) (*mtmpb.ReadTableResponse, error) {
	defer context.AfterFunc(ctx, r.cancel)()
	answer, err := r.stream.Recv()
	if err != nil {
		return nil, r.explain(err)
	}
	return answer, nil
}

func (r *remote) explain(err error) error {
	return fmt.Errorf("on node %d: %s", r.node, status.Convert(err).Message())
}

// Align has the source catch up with this node before its snapshot, and this node with the source after it. This node cannot commit a
// write to the table meanwhile, so if the second wait ends, the snapshot has no such write that is missing here.
func (r *remote) Align(ctx context.Context) (string, error) {
	here, err := Position(ctx, r.core)
	if err != nil {
		return "", err
	}
	answer, err := r.ask(ctx, &mtmpb.ReadTableRequest{Step: &mtmpb.ReadTableRequest_Align{Align: here}})
	if err != nil {
		return "", err
	}
	return answer.GetDescription(), CatchUp(ctx, r.core, answer.GetPosition())
}

func (r *remote) Digests(ctx context.Context) (map[int32]string, error) {
	answer, err := r.ask(ctx, &mtmpb.ReadTableRequest{Step: &mtmpb.ReadTableRequest_Digests_{Digests: &mtmpb.ReadTableRequest_Digests{}}})
	return answer.GetDigests(), err
}

func (r *remote) Scan(ctx context.Context, buckets []int32) error {
	_, err := r.ask(ctx, &mtmpb.ReadTableRequest{Step: &mtmpb.ReadTableRequest_Scan_{Scan: &mtmpb.ReadTableRequest_Scan{Buckets: buckets}}})
	return err
}

func (r *remote) Next(ctx context.Context) (prints []rowsync.Fingerprint, err error) {
	answer, err := r.ask(ctx, &mtmpb.ReadTableRequest{Step: &mtmpb.ReadTableRequest_Next_{Next: &mtmpb.ReadTableRequest_Next{}}})
	for _, p := range answer.GetFingerprints() {
		prints = append(prints, rowsync.Fingerprint{Key: p.GetKey(), Row: p.GetRow(), Size: p.GetSize(), CTID: p.GetCtid()})
	}
	return prints, err
}

func (r *remote) Rows(ctx context.Context, ctids []string) (rows [][]byte, err error) {
	answer, err := r.ask(ctx, &mtmpb.ReadTableRequest{Step: &mtmpb.ReadTableRequest_Rows_{Rows: &mtmpb.ReadTableRequest_Rows{Ctids: ctids}}})
	var row []byte
	for ; err == nil; answer, err = r.receive(ctx) {
		for _, piece := range answer.GetPieces() {
			if row = append(row, piece.GetData()...); !piece.GetMore() {
				rows, row = append(rows, row), nil
			}
		}
		if len(rows) >= len(ctids) {
			return rows, nil
		}
	}
	return nil, err
}
