package reserve

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mtm/internal/mtm"
	"mtm/internal/process/logkey"
	"mtm/proto/mtmpb"
	"mtm/sql/gateway/api"
)

// briefCall bounds a call that waits for no lock. A node that takes longer loses its reservation.
const briefCall = 2 * time.Second

// reservation is one transaction's reservations on the other members. One goroutine uses it.
type reservation struct {
	svc   *Service
	pid   int32
	holds map[*link]*hold
}

// hold is the reservation on one member. Its zero value is none.
type hold struct {
	client mtmpb.ReservationsClient
	id     uint64
	cancel context.CancelFunc
}

// Begin implements gateway.DatabaseConfig.Reserve.
func (svc *Service) Begin(pid int32) api.Reservation {
	return &reservation{svc: svc, pid: pid, holds: map[*link]*hold{}}
}

// Lock implements api.Reservation. If the members change while it waits, it goes on waiting on the new ones.
func (r *reservation) Lock(ctx context.Context, step int, tables []mtm.TableLock, nowait bool) *mtm.Error {
	encoded := make([]*mtmpb.ReservedTable, len(tables))
	for i, t := range tables {
		encoded[i] = &mtmpb.ReservedTable{Schema: t.Schema, Name: t.Name, Mode: uint32(t.Mode)}
	}
	for asked := map[*link]bool{}; ctx.Err() == nil; {
		r.svc.mu.Lock()
		links := slices.DeleteFunc(slices.Collect(maps.Values(r.svc.links)), func(l *link) bool { return asked[l] })
		r.svc.mu.Unlock()
		if len(links) == 0 {
			break
		}
		g, ctx := errgroup.WithContext(ctx)
		for _, l := range links {
			if asked[l] = true; r.holds[l] == nil {
				r.holds[l] = &hold{}
			}
			h := r.holds[l]
			g.Go(func() error {
				return r.lockOn(ctx, l, h, &mtmpb.ReserveRequest{Step: uint32(step), Tables: encoded, Nowait: nowait})
			})
		}
		if refusal := (*mtm.Error)(nil); errors.As(g.Wait(), &refusal) {
			return refusal
		}
	}
	return nil
}

// lockOn takes one step on one member. Its error is for the client; any other failure ends the hold.
func (r *reservation) lockOn(ctx context.Context, l *link, h *hold, req *mtmpb.ReserveRequest) error {
	var answer *mtmpb.ReserveResponse
	err := r.open(ctx, l, h)
	if err == nil {
		req.Id = h.id
		// gRPC gets no deadline: it could act on one before ctx ends, and the member would be passed over as failed.
		call, cancel := context.WithCancel(context.WithoutCancel(ctx))
		defer cancel()
		defer context.AfterFunc(ctx, cancel)()
		answer, err = h.client.Lock(call, req)
	}
	if err != nil && ctx.Err() == nil {
		level := slog.LevelDebug // a lost link is logged elsewhere
		if status.Code(err) == codes.ResourceExhausted {
			level = slog.LevelWarn
		}
		r.svc.cfg.Log.Log(ctx, level, "could not lock tables on another node in advance", "peer", l.node, logkey.Error, err)
		h.end()
	}
	if answer.GetSqlstate() != "" {
		return &mtm.Error{Code: answer.GetSqlstate(), Msg: answer.GetMessage(), Detail: answer.GetDetail()}
	}
	return nil
}

// open begins h, if it has not begun. It outlasts ctx.
func (r *reservation) open(ctx context.Context, l *link, h *hold) error {
	if h.client != nil {
		return nil
	}
	client, err := r.svc.client(l)
	if err != nil {
		return err
	}
	held, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer context.AfterFunc(ctx, cancel)()
	var answer *mtmpb.HoldResponse
	stream, err := client.Hold(held, &mtmpb.HoldRequest{Node: uint32(r.svc.cfg.NodeID), Pid: uint32(r.pid)})
	if err == nil {
		answer, err = stream.Recv()
	}
	if err != nil {
		cancel()
		return err
	}
	*h = hold{client: client, id: answer.GetId(), cancel: cancel}
	return nil
}

// Keep implements api.Reservation.
func (r *reservation) Keep(steps int) {
	r.tell(func(ctx context.Context, h *hold) error {
		_, err := h.client.Lock(ctx, &mtmpb.ReserveRequest{Id: h.id, Step: uint32(steps)})
		if steps == 0 {
			h.end()
		}
		return err
	})
}

// Bind implements api.Reservation.
func (r *reservation) Bind(gid mtm.GID) {
	r.tell(func(ctx context.Context, h *hold) error {
		_, err := h.client.Bind(ctx, &mtmpb.BindRequest{Id: h.id, Gid: gid.String()})
		return err
	})
}

// tell makes a brief call to every member that has a hold, and ends those where it fails.
func (r *reservation) tell(call func(context.Context, *hold) error) {
	ctx, cancel := context.WithTimeout(context.Background(), briefCall)
	defer cancel()
	var calls sync.WaitGroup
	for _, h := range r.holds {
		calls.Go(func() {
			if h.client != nil && call(ctx, h) != nil {
				h.end()
			}
		})
	}
	calls.Wait()
}

func (h *hold) end() {
	if h.cancel != nil {
		h.cancel()
	}
	*h = hold{}
}
