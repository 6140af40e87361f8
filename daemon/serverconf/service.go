package serverconf

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/grpc"

	"mtm/admin"
	"mtm/daemon/localpg"
	"mtm/internal/pg/pgconf"
	"mtm/internal/pg/pgpool"
	"mtm/proto/mtmpb"
)

// Register adds the gRPC service ServerConfig to s.
func (k *Keeper) Register(s grpc.ServiceRegistrar) {
	mtmpb.RegisterServerConfigServer(s, service{k: k})
}

type service struct {
	mtmpb.UnimplementedServerConfigServer
	k *Keeper
}

func (s service) ExchangeConfig(_ context.Context, req *mtmpb.ConfigEntries) (*mtmpb.ConfigEntries, error) {
	if err := s.k.store(req.GetEntries(), nil); err != nil {
		return nil, admin.Refusal(err)
	}
	return &mtmpb.ConfigEntries{Entries: s.k.entries()}, nil
}

func (s service) InspectConfig(ctx context.Context, req *mtmpb.InspectConfigRequest) (*mtmpb.NodeConfig, error) {
	ctx, cancel := context.WithTimeout(ctx, applyLimit)
	defer cancel()
	config, err := s.k.inspect(ctx, req.GetNames(), req.GetProposed())
	if err != nil {
		return nil, admin.Refusal(err)
	}
	return config, nil
}

func (k *Keeper) inspect(ctx context.Context, names []string, proposed entries) (*mtmpb.NodeConfig, error) {
	if k.stored.Load() == nil {
		return nil, admin.ErrNotRunning
	}
	if err := k.converge(ctx); err != nil {
		return nil, err
	}
	k.working.Lock()
	defer k.working.Unlock()
	all, err := k.entries().merge(proposed)
	if err != nil {
		return nil, err
	}
	conn, err := k.cfg.Connect(ctx, pgpool.Change)
	if err != nil {
		return nil, err
	}
	defer localpg.CloseNow(conn)
	server, err := pgconf.Read(ctx, conn)
	if err != nil {
		return nil, err
	}
	config, wanted := &mtmpb.NodeConfig{}, all.of(k.cfg.NodeID)
	changes, err := k.propose(server, wanted, proposed)
	if err == nil && len(changes) > 0 {
		_, config.Warnings, err = k.try(ctx, conn, server, changes)
	}
	if err != nil {
		config.Refusal = err.Error()
	}
	server = server.With(changes)
	known := slices.AppendSeq(slices.Collect(maps.Keys(server)), maps.Keys(k.entries().of(k.cfg.NodeID)))
	slices.Sort(known)
	for _, name := range slices.Compact(known) {
		s, e := server[name], wanted[name]
		one := &mtmpb.NodeSetting{Name: name, Value: s.Value, Next: s.Next(), Managed: e != nil && e.Value != nil, Restart: s.Pending}
		if one.Own = one.Managed && e.GetNode() != 0; len(proposed) == 0 {
			one.Problem = k.problem(s, e)
		}
		if slices.Contains(names, name) || len(names) == 0 && (one.Managed || one.Restart || one.Problem != "") {
			config.Settings = append(config.Settings, one)
		}
	}
	return config, nil
}

// propose gives what the proposed entries mean for this server. A value that it has already is among them, to be checked.
func (k *Keeper) propose(server pgconf.Server, wanted map[string]*mtmpb.ConfigEntry, proposed entries) (pgconf.Changes, error) {
	changes := pgconf.Changes{}
	for _, e := range proposed {
		name := e.GetName()
		switch {
		case e.GetNode() != 0 && e.Value != nil && !pgconf.Custom(name) && server[name].ChangesResults():
			return nil, fmt.Errorf("%s changes results, so it must be the same on all nodes: leave out --on", name)
		case e.GetNode() != 0 && e.GetNode() != uint32(k.cfg.NodeID):
		case wanted[name].Value != nil || server[name].Auto != nil:
			changes[name] = wanted[name].Value
		}
	}
	return changes, nil
}
