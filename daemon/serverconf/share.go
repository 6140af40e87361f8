package serverconf

import (
	"context"
	"errors"
	"fmt"
	"time"

	"mtm/admin"
	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgconf"
	"mtm/internal/pg/pgpool"
	"mtm/proto/mtmpb"
)

// This file makes a client's ALTER SYSTEM the cluster's, if the setting changes results. The statement is not read: postgresql.auto.conf before
// and after it says what has changed.

// Watch notes the server's settings before an ALTER SYSTEM. Call share after the statement has succeeded; see gateway.Config.WatchSettings.
func (k *Keeper) Watch(ctx context.Context) (share func(context.Context) (bool, *mtm.Error), _ *mtm.Error) {
	before, err := k.read(ctx)
	if err != nil {
		return nil, &mtm.Error{Code: mtm.CodeCannotConnect, Msg: "could not read the settings before ALTER SYSTEM", Hint: "See mtmctl status.", Err: err}
	}
	return func(ctx context.Context) (bool, *mtm.Error) { return k.share(ctx, before) }, nil
}

func (k *Keeper) read(ctx context.Context) (pgconf.Server, error) {
	ctx, cancel := context.WithTimeout(ctx, applyLimit)
	defer cancel()
	conn, err := k.cfg.Connect(ctx, pgpool.Change)
	if err != nil {
		return nil, err
	}
	defer localpg.CloseNow(conn)
	return pgconf.Read(ctx, conn)
}

func (k *Keeper) share(ctx context.Context, before pgconf.Server) (bool, *mtm.Error) {
	status := k.cfg.Status()
	if status == nil || status.Generation.Configured.Len() < 2 {
		return false, nil
	}
	after, err := k.read(ctx)
	if err != nil {
		return false, notShared(err)
	}
	changed, undo := k.changedBetween(before, after)
	if len(changed) == 0 {
		return false, nil
	}
	others := status.Generation.Members.Without(k.cfg.NodeID)
	err = k.inspectOn(ctx, others, changed, changed)
	if err == nil {
		err = k.store(changed, nil)
	}
	if err != nil {
		return false, k.takeBack(ctx, after, undo, err)
	}
	err = errors.Join(admin.Each(others, func(id mtm.NodeID) error { return k.exchangeWith(ctx, id) })...)
	if err = errors.Join(err, k.converge(ctx), k.inspectOn(ctx, others, changed, nil)); err != nil {
		return false, notShared(err)
	}
	return true, nil
}

// changedBetween gives an entry for each setting that all nodes must share, and whose line in postgresql.auto.conf has changed. undo has the
// former lines of all settings that have changed.
func (k *Keeper) changedBetween(before, after pgconf.Server) (changed entries, undo pgconf.Changes) {
	version := uint64(time.Now().UnixNano())
	for _, e := range k.entries() {
		version = max(version, e.GetVersion()+1)
	}
	undo = pgconf.Changes{}
	for _, server := range []pgconf.Server{before, after} { // a custom setting is known only while a file has it
		for name, s := range server {
			was, is := before[name].Auto, after[name].Auto
			if _, seen := undo[name]; seen || was == is || was != nil && is != nil && *was == *is {
				continue
			}
			undo[name] = was
			if s.ChangesResults() && !k.PerNode(name) {
				changed = append(changed, &mtmpb.ConfigEntry{Name: name, Value: is, Version: version})
			}
		}
	}
	return changed, undo
}

// inspectOn has the nodes try the proposed entries, or without any, apply those that they have. It fails if a node objects to a changed one.
func (k *Keeper) inspectOn(ctx context.Context, nodes mtm.NodeSet, changed, proposed entries) error {
	var names []string
	for _, e := range changed {
		names = append(names, e.GetName())
	}
	return errors.Join(admin.Each(nodes, func(id mtm.NodeID) error {
		config, err := admin.Ask(ctx, k.cfg.Dial, id, applyLimit, func(ctx context.Context, conn *admin.Conn) (*mtmpb.NodeConfig, error) {
			return conn.InspectConfig(ctx, names, proposed)
		})
		if err != nil {
			return fmt.Errorf("node %d: %w", id, err)
		}
		if config.GetRefusal() != "" {
			return fmt.Errorf("node %d: %s", id, config.GetRefusal())
		}
		for _, s := range config.GetSettings() {
			if s.GetProblem() != "" {
				return fmt.Errorf("node %d: %s %s", id, s.GetName(), s.GetProblem())
			}
		}
		return nil
	})...)
}

// takeBack restores this server's lines, and returns the client's error.
func (k *Keeper) takeBack(ctx context.Context, server pgconf.Server, undo pgconf.Changes, cause error) *mtm.Error {
	ctx, cancel := context.WithTimeout(ctx, applyLimit)
	defer cancel()
	conn, err := k.cfg.Connect(ctx, pgpool.Change)
	if err != nil {
		return notShared(errors.Join(cause, err))
	}
	defer localpg.CloseNow(conn)
	trial, err := server.Try(ctx, conn, undo)
	if err == nil {
		err = trial.Write(ctx, conn)
	}
	if err != nil {
		return notShared(errors.Join(cause, err))
	}
	return &mtm.Error{
		Code: "55000", Msg: "a setting that changes results must be the same on all nodes, and not all can take it", Detail: cause.Error(),
		Hint: "Nothing was changed. Remove the cause, and repeat the statement.",
	}
}

func notShared(cause error) *mtm.Error {
	return &mtm.Error{
		Code: mtm.CodeOutcomeUnknown, Msg: "ALTER SYSTEM has changed this node, but perhaps not all others", Detail: cause.Error(),
		Hint: "Give the setting its value with mtmctl config set or mtmctl config reset.",
	}
}
