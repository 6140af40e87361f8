package repair

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"google.golang.org/grpc"

	"mtm/admin"
	"mtm/logrep/rowsync"
	"mtm/proto"
	"mtm/proto/mtmpb"
	"mtm/sql/notify"
)

const (
	// catchUpWait bounds the wait for commits that the other node has finished. The table's writers wait meanwhile.
	catchUpWait = 10 * time.Second
	// pieceSize bounds the rows in one message, in bytes.
	pieceSize = 1 << 20
)

type readStream = grpc.BidiStreamingServer[mtmpb.ReadTableRequest, mtmpb.ReadTableResponse]

// ReadTable implements the service Repair.
func (svc *Service) ReadTable(stream readStream) error {
	if err := svc.read(stream.Context(), stream); err != nil && !errors.Is(err, io.EOF) {
		return admin.Refusal(err)
	}
	return nil
}

func (svc *Service) read(ctx context.Context, stream readStream) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	release, err := svc.takeTurn(ctx)
	if err != nil {
		return err
	}
	defer release()
	node := rowsync.New(svc.cfg.Logrep())
	if first.GetSalvage() {
		node = node.Salvaging()
	}
	snapshot, err := node.Open(ctx, first.GetOpen())
	if err != nil {
		return err
	}
	defer snapshot.Close()
	answers := []*mtmpb.ReadTableResponse{{}}
	for {
		for _, answer := range answers {
			if err := stream.Send(answer); err != nil {
				return err
			}
		}
		req, err := stream.Recv()
		if err != nil {
			return err
		}
		if answers, err = svc.answer(ctx, snapshot, req); err != nil {
			return err
		}
	}
}

func (svc *Service) answer(ctx context.Context, snapshot *rowsync.Snapshot, req *mtmpb.ReadTableRequest) (_ []*mtmpb.ReadTableResponse, err error) {
	out := &mtmpb.ReadTableResponse{}
	switch step := req.GetStep().(type) {
	case *mtmpb.ReadTableRequest_Align:
		if err := CatchUp(ctx, svc.cfg.Core, step.Align); err != nil {
			return nil, err
		}
		if out.Description, err = snapshot.Take(ctx); err == nil {
			out.Position, err = Position(ctx, svc.cfg.Core)
		}
	case *mtmpb.ReadTableRequest_Digests_:
		out.Digests, err = snapshot.Digests(ctx)
	case *mtmpb.ReadTableRequest_Scan_:
		err = snapshot.Scan(ctx, step.Scan.GetBuckets())
	case *mtmpb.ReadTableRequest_Next_:
		var prints []rowsync.Fingerprint
		prints, err = snapshot.Next(ctx)
		for _, p := range prints {
			out.Fingerprints = append(out.Fingerprints, &mtmpb.ReadTableResponse_Fingerprint{Key: p.Key, Row: p.Row, Size: p.Size, Ctid: p.CTID})
		}
	case *mtmpb.ReadTableRequest_Rows_:
		rows, err := snapshot.Rows(ctx, step.Rows.GetCtids())
		return inPieces(rows), err
	default:
		err = errors.New("unexpected request")
	}
	return []*mtmpb.ReadTableResponse{out}, err
}

// inPieces spreads rows over messages that gRPC accepts.
func inPieces(rows [][]byte) (messages []*mtmpb.ReadTableResponse) {
	room := 0
	for _, row := range rows {
		for more := true; more; {
			if room == 0 {
				messages, room = append(messages, &mtmpb.ReadTableResponse{}), pieceSize
			}
			n, last := min(room, len(row)), messages[len(messages)-1]
			more = n < len(row)
			last.Pieces = append(last.Pieces, &mtmpb.ReadTableResponse_Piece{Data: row[:n], More: more})
			row, room = row[n:], room-n
		}
	}
	return messages
}

// Position is all that this node has finished.
func Position(ctx context.Context, core Core) (*mtmpb.CommitPosition, error) {
	if core.Status() == nil {
		return nil, errors.New("the node is not part of a running cluster")
	}
	at, err := core.HaveNow(ctx)
	return proto.EncodePosition(at.Gen, at.Have), err
}

// CatchUp waits until this node has every commit that the other had.
func CatchUp(ctx context.Context, core Core, other *mtmpb.CommitPosition) error {
	var at notify.Position
	var err error
	if at.Gen, at.Have, err = proto.DecodePosition(other); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, catchUpWait)
	defer cancel()
	if err := core.Caught(ctx, at); err != nil {
		return fmt.Errorf("the nodes did not reach the same commits within %v (see mtmctl status): %w", catchUpWait, err)
	}
	return nil
}
