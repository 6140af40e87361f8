package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"mtm/admin"
	"mtm/admin/overview"
	"mtm/proto/mtmpb"
)

// configCluster is the nodes that mtmctl config works with.
type configCluster struct {
	survey   survey
	statuses []nodeStatus
	nodes    []overview.Node // the configured ones
	names    []string        // of the settings to report
}

func openConfig(ctx context.Context, t *target) (*configCluster, error) {
	s, err := t.survey()
	if err != nil {
		return nil, err
	}
	c := &configCluster{survey: s, statuses: s.statuses(ctx, askWait)}
	o := overviewOf(c.statuses)
	c.nodes = slices.DeleteFunc(o.Nodes, func(n overview.Node) bool { return !slices.Contains(o.Generation.Configured, n.ID) })
	if len(c.nodes) == 0 {
		return nil, errors.Join(errors.New("no node of a running cluster answers"), failures(c.statuses))
	}
	return c, nil
}

// each calls all nodes. ofMembers joins the errors of those without which no change is made.
func (c *configCluster) each(ctx context.Context, call func(context.Context, int, *admin.Conn) error) (errs []error, ofMembers error) {
	ctx, cancel := context.WithTimeout(ctx, changeWait) // a trial may take longer than a question
	defer cancel()
	errs = c.survey.eachNode(ctx, c.statuses, c.nodes, func(_ context.Context, i int, conn *admin.Conn) error { return call(ctx, i, conn) })
	for i, n := range c.nodes {
		if errs[i] = unwrapTransport(errs[i]); errs[i] != nil && n.Member {
			ofMembers = errors.Join(ofMembers, fmt.Errorf("node %d: %w", n.ID, errs[i]))
		}
	}
	return errs, ofMembers
}

func (c *configCluster) exchange(ctx context.Context, entries []*mtmpb.ConfigEntry) ([]*mtmpb.ConfigEntry, error) {
	known := make([][]*mtmpb.ConfigEntry, len(c.nodes))
	_, err := c.each(ctx, func(ctx context.Context, i int, conn *admin.Conn) (err error) {
		known[i], err = conn.ExchangeConfig(ctx, entries)
		return err
	})
	return slices.Concat(known...), err
}

// inspect gives a report even with an error.
func (c *configCluster) inspect(ctx context.Context, proposed []*mtmpb.ConfigEntry) (*configReport, error) {
	configs := make([]*mtmpb.NodeConfig, len(c.nodes))
	errs, err := c.each(ctx, func(ctx context.Context, i int, conn *admin.Conn) (err error) {
		configs[i], err = conn.InspectConfig(ctx, c.names, proposed)
		return err
	})
	r := &configReport{Settings: []configSetting{}, PendingRestart: []int{}}
	for i, n := range c.nodes {
		r.add(n.ID, configs[i], errs[i])
	}
	return r, err
}

// change has all members try the entries, and then store them. So every later generation has a member that knows them.
func (c *configCluster) change(ctx context.Context, entries []*mtmpb.ConfigEntry, dryRun bool) (*configReport, error) {
	if !slices.ContainsFunc(c.nodes, func(n overview.Node) bool { return n.Serving || n.Member && n.Draining }) {
		return nil, fmt.Errorf("%w: no node is online; see mtmctl status", admin.ErrPrecheck)
	}
	known, err := c.exchange(ctx, nil)
	if err != nil {
		return nil, fmt.Errorf("nothing was changed: %w", err)
	}
	if entries, err = c.complete(entries, known); err != nil {
		return nil, err
	}
	plan, err := c.inspect(ctx, entries)
	if err != nil {
		return nil, fmt.Errorf("nothing was changed: %w", err)
	}
	if plan.DryRun = dryRun; len(plan.Refused) > 0 {
		plan.Settings, plan.PendingRestart = plan.Settings[:0], plan.PendingRestart[:0]
		return plan, admin.ErrPrecheck
	}
	if err := plan.knows(c.names); err != nil && len(plan.Absent) == 0 {
		return nil, err
	}
	if dryRun {
		return plan, nil
	}
	if _, err := c.exchange(ctx, entries); err != nil {
		return nil, fmt.Errorf("the change may take effect or not, so repeat the command: %w", err)
	}
	r, err := c.inspect(ctx, nil)
	if r.Warnings = plan.Warnings; err != nil || slices.ContainsFunc(r.Settings, func(s configSetting) bool { return s.Problem != "" }) {
		return r, errors.Join(errors.New("the change is stored, but not all members have applied it yet"), err)
	}
	return r, nil
}

// complete gives the entries a version above all known ones, and extends a reset to the nodes' own values. The clock only orders them
// after an interrupted change that no member has heard of.
func (c *configCluster) complete(entries, known []*mtmpb.ConfigEntry) (all []*mtmpb.ConfigEntry, err error) {
	version := uint64(time.Now().UnixNano())
	for _, k := range known {
		version = max(version, k.Version+1)
	}
	for _, e := range entries {
		if e.Node != 0 && e.Value != nil && !slices.ContainsFunc(c.nodes, func(n overview.Node) bool { return n.ID == int(e.Node) }) {
			return nil, usageError{fmt.Errorf("--on %d: the cluster has no such node", e.Node)}
		}
		e.Version, c.names, all = version, append(c.names, e.Name), append(all, e)
		for _, k := range known {
			if e.Value == nil && e.Node == 0 && k.Name == e.Name && k.Node != 0 {
				all = append(all, &mtmpb.ConfigEntry{Name: e.Name, Node: k.Node, Version: version})
			}
		}
	}
	return all, nil
}
