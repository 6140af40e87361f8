package admin

import (
	"context"
	"encoding/json"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"mtm/admin/overview"
	"mtm/internal/network/cert"
	"mtm/internal/network/remote"
	"mtm/proto/mtmpb"
	"mtm/referee"
)

// DialReferee prepares to call the referee at peer (host:port), which answers only the method status.
func DialReferee(peer string, files cert.Files) (*Conn, error) {
	tls, err := cert.ClientConfig(files, referee.Name)
	if err != nil {
		return nil, err
	}
	conn, err := remote.Dial(peer, grpc.WithTransportCredentials(credentials.NewTLS(tls)))
	if err != nil {
		return nil, err
	}
	return &Conn{peer: peer, conn: conn, dialed: conn}, nil
}

// Status returns the status of a node or referee, as it reports it.
func (c *Conn) Status(ctx context.Context) (status json.RawMessage, err error) {
	err = c.Call(ctx, "status", nil, &status)
	return status, err
}

// Events returns the node's newest events, the oldest of them first. With newest 0 it returns all.
func (c *Conn) Events(ctx context.Context, newest int) ([]overview.Event, error) {
	out, err := mtmpb.NewMonitoringClient(c.conn).ListEvents(ctx, &mtmpb.ListEventsRequest{Newest: uint32(newest)})
	var events []overview.Event
	for _, p := range out.GetEvents() {
		e := overview.Event{
			Node: int(p.GetNode()), Seq: p.GetSeq(), Time: time.UnixMicro(p.GetUnixMicros()).UTC(), Kind: overview.EventKind(p.GetKind()),
			Severity: overview.Severity(p.GetSeverity()), Message: p.GetMessage(),
		}
		if g := p.GetGeneration(); g != nil {
			e.Generation = &overview.Generation{Num: g.GetNum(), Members: convertIDs[int](g.GetMembers()), Configured: convertIDs[int](g.GetConfigured())}
		}
		events = append(events, e)
	}
	return events, c.explain(err)
}

// EncodeEvent is how a node sends an event; Events reads it.
func EncodeEvent(e overview.Event) *mtmpb.NodeEvent {
	p := &mtmpb.NodeEvent{
		Node: uint32(e.Node), Seq: e.Seq, UnixMicros: e.Time.UnixMicro(), Kind: string(e.Kind), Severity: string(e.Severity), Message: e.Message,
	}
	if g := e.Generation; g != nil {
		p.Generation = &mtmpb.EventGeneration{Num: g.Num, Members: convertIDs[uint32](g.Members), Configured: convertIDs[uint32](g.Configured)}
	}
	return p
}

func convertIDs[To, From int | uint32](ids []From) []To {
	out := make([]To, len(ids))
	for i, id := range ids {
		out[i] = To(id)
	}
	return out
}

// RecordEvent adds an action of mtmctl to the node's events and to its log.
func (c *Conn) RecordEvent(ctx context.Context, kind overview.EventKind, message string) error {
	_, err := mtmpb.NewMonitoringClient(c.conn).RecordEvent(ctx, &mtmpb.RecordEventRequest{Kind: string(kind), Message: validText(message)})
	return c.explain(err)
}

// Probe has the node connect to each other node and to the referee.
func (c *Conn) Probe(ctx context.Context) ([]overview.Probe, error) {
	out, err := mtmpb.NewMonitoringClient(c.conn).Probe(ctx, &mtmpb.ProbeRequest{})
	var probes []overview.Probe
	for _, p := range out.GetResults() {
		probes = append(probes, overview.Probe{To: int(p.GetNode()), Address: p.GetAddress(), Seconds: float64(p.GetMicros()) / 1e6, Error: p.GetError()})
	}
	return probes, c.explain(err)
}

// ReportExit tells the node why the caller, the mtmd of another node, exits. failure is empty if it was told to stop.
func (c *Conn) ReportExit(ctx context.Context, failure string) error {
	_, err := mtmpb.NewMonitoringClient(c.conn).ReportExit(ctx, &mtmpb.ReportExitRequest{Error: validText(failure)})
	return c.explain(err)
}
