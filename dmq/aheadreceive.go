package dmq

import (
	"hash/crc32"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mtm/internal/mtm"
	"mtm/proto/mtmpb"
)

// aheadServer receives the payloads that peers send ahead of their messages.
type aheadServer struct {
	mtmpb.UnimplementedAheadServer
	q *Queue
}

type aheadStream = grpc.ClientStreamingServer[mtmpb.AheadChunk, mtmpb.BulkAck]

// Follow receives one growing payload into a spill file of this node, then delivers its message.
func (s aheadServer) Follow(rpc aheadStream) error {
	first, err := rpc.Recv()
	if err != nil {
		return err
	}
	l, err := s.q.hello(rpc.Context(), first.GetHello())
	if err != nil {
		return err
	}
	in := &aheadArrival{q: s.q, session: arrival{l: l, mine: decodeEnd(first.GetPeer()), theirs: decodeEnd(first.GetHello().GetEnd())}}
	if !in.session.stillCurrent() {
		return refusal(errStale)
	}
	if s.q.cfg.Spills == nil {
		return status.Error(codes.DataLoss, "dmq: no spill files are configured")
	}
	if in.file, err = s.q.cfg.Spills.Create(); err != nil {
		return status.Error(codes.ResourceExhausted, err.Error())
	}
	defer func() { _ = in.file.Abort() }() // nothing, after Commit
	if receive := s.q.cfg.Ahead.Receive; receive != nil {
		in.follower = receive(l.node, in.file.Name())
	}
	defer in.end(false)
	if err := in.receive(rpc); err != nil {
		return refusal(err)
	}
	return rpc.SendAndClose(&mtmpb.BulkAck{})
}

// aheadArrival is a payload that is being received ahead of its message.
type aheadArrival struct {
	q        *Queue
	session  arrival // without a message
	file     SpillWriter
	follower mtm.Follower // nil: there is none, or it was told the end
	size     int64
	sum      uint32
}

func (in *aheadArrival) receive(rpc aheadStream) error {
	for {
		chunk, err := rpc.Recv()
		switch {
		case err != nil:
			return err
		case !in.session.stillCurrent():
			return errStale
		case chunk.GetHead() != nil:
			return in.finish(rpc, chunk)
		}
		if _, err := in.file.Write(chunk.GetData()); err != nil {
			return status.Error(codes.ResourceExhausted, err.Error())
		}
		in.size, in.sum = in.size+int64(len(chunk.GetData())), crc32.Update(in.sum, castagnoli, chunk.GetData())
		if in.follower != nil {
			for _, subxid := range chunk.GetRolledBack() {
				in.follower.RolledBack(subxid)
			}
			in.follower.Grew(in.size)
		}
	}
}

// finish delivers the message of the last chunk, if the file is its payload.
func (in *aheadArrival) finish(rpc aheadStream, last *mtmpb.AheadChunk) error {
	a, err := in.q.arrivalOf(rpc.Context(), last.GetHead())
	if err != nil {
		return err
	}
	if size, sum := payloadOf(a.message.Body).Size, last.GetTail().GetCrc32C(); size != in.size || sum != in.sum {
		return errDamaged(size, in.size, sum, in.sum)
	}
	fresh, err := a.claim()
	if !fresh {
		return err
	}
	if err = a.commit(in.file); err == nil {
		in.end(true)
		err = a.deliver()
	}
	if err != nil {
		a.release()
	}
	return err
}

func (in *aheadArrival) end(complete bool) {
	if in.follower != nil {
		in.follower.Ended(complete)
		in.follower = nil
	}
}
