package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"mtm/coordinator"
	"mtm/internal/mtm"
	"mtm/logrep/conninfo"
	"mtm/logrep/initcopy"
	"mtm/sql/schema"
)

// This file takes the snapshots of a copy. Those of all databases show the same transactions.

// sources are the databases of one copy.
type sources map[mtm.DatabaseID]*initcopy.Source

// otherStart is what the new node is told of a database beside the home.
type otherStart struct {
	ID          mtm.DatabaseID       `json:"id"`
	Name        string               `json:"name"`
	Properties  initcopy.Properties  `json:"properties"`
	What        initcopy.Description `json:"what"`
	Adaptations schema.Adaptations   `json:"adaptations"`
}

// Close ends the copy.
func (all sources) Close() {
	for _, src := range all {
		src.Close()
	}
}

// Wait returns when a session of the copy has ended, or ctx has.
func (all sources) Wait(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	for _, src := range all {
		g.Go(func() error { return src.Wait(ctx) })
	}
	return g.Wait()
}

// Donates reports whether a node may be being added.
func (mgr *Manager) Donates() bool {
	status := mgr.cfg.Core.Status()
	return status == nil || mgr.Adding().Minus(status.Generation.Configured) != 0
}

func (mgr *Manager) sourceOf(req CopyRequest) (*initcopy.Source, error) {
	c, err := mgr.copyOf(req)
	if err != nil {
		return nil, err
	}
	if c.src[req.Database] == nil {
		return nil, fmt.Errorf("the copy has no database with ID %d", req.Database)
	}
	return c.src[req.Database], nil
}

// snapshot opens sources whose snapshots show exactly what the brain says that they do.
func (mgr *Manager) snapshot(ctx context.Context, req CopyRequest, start *copyStart) (_ sources, err error) {
	all := sources{}
	defer func() {
		if err != nil {
			all.Close()
		}
	}()
	var listed []schema.Database
	if req.Only != "" {
		listed = []schema.Database{{ID: req.Database, Name: req.Only}}
	} else if listed, err = mgr.openHome(ctx, all); err != nil {
		return nil, err
	}
	for _, d := range listed {
		if err := mgr.open(ctx, all, d.ID, d.Name); err != nil {
			return nil, fmt.Errorf("database %q: %w", d.Name, err)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, copyPatience*time.Duration(len(all)))
	defer cancel()
	if req.Only != "" { // nobody writes it
		err = all[req.Database].Export(ctx)
	} else {
		err = mgr.export(ctx, all, listed, start)
	}
	start.Others = make([]otherStart, len(listed))
	for i, d := range listed {
		if err == nil {
			start.Others[i], err = describeOther(ctx, all[d.ID], d)
		}
	}
	return all, err
}

func (mgr *Manager) open(ctx context.Context, all sources, id mtm.DatabaseID, name string) error {
	ctx, cancel := context.WithTimeout(ctx, copyPatience)
	defer cancel()
	dsn, err := conninfo.WithDatabase(mgr.cfg.Postgres, name)
	if err != nil {
		return err
	}
	src, err := initcopy.OpenSource(ctx, dsn)
	if err == nil {
		all[id] = src
	}
	return err
}

// openHome also lists the other databases.
func (mgr *Manager) openHome(ctx context.Context, all sources) ([]schema.Database, error) {
	if err := mgr.open(ctx, all, mtm.HomeDatabase, ""); err != nil {
		return nil, err
	}
	return schema.ReadDatabases(ctx, all[mtm.HomeDatabase].Conn())
}

// export takes all snapshots while nothing commits, and describes the home.
func (mgr *Manager) export(ctx context.Context, all sources, listed []schema.Database, start *copyStart) error {
	err := mgr.cfg.Core.WhileIdle(ctx, func(ctx context.Context, s coordinator.Status, have []mtm.OriginHave) error {
		start.Have, start.Generation = have, s.Generation
		if s.Status != mtm.StatusOnline {
			return fmt.Errorf("node %d is %s: only an online node can be copied", mgr.cfg.NodeID, s.Status)
		}
		var g errgroup.Group
		for _, src := range all {
			g.Go(func() error { return src.Export(ctx) })
		}
		return g.Wait()
	})
	if err != nil {
		return err
	}
	home := all[mtm.HomeDatabase]
	if shown, err := schema.ReadDatabases(ctx, home.Conn()); err != nil || !slices.Equal(shown, listed) {
		return errors.Join(initcopy.ErrChanged, err)
	}
	start.What, start.Adaptations, err = describe(ctx, home)
	return err
}

func describe(ctx context.Context, src *initcopy.Source) (what initcopy.Description, a schema.Adaptations, err error) {
	if what, err = src.Describe(ctx); err == nil {
		err = schema.CheckNonePrepared(ctx, src.Conn())
	}
	if err == nil {
		a, err = schema.ReadAdaptations(ctx, src.Conn())
		what.WithoutRows(a.LocalTables)
	}
	if err == nil {
		var dependent []string
		dependent, err = schema.OIDDependent(ctx, src.Conn())
		what.FreeOfOIDs = len(dependent) == 0
	}
	return what, a, err
}

func describeOther(ctx context.Context, src *initcopy.Source, d schema.Database) (o otherStart, err error) {
	o.ID, o.Name = d.ID, d.Name
	if o.What, o.Adaptations, err = describe(ctx, src); err == nil {
		o.Properties, err = src.Properties(ctx)
	}
	if err != nil {
		return o, fmt.Errorf("database %q: %w", d.Name, err)
	}
	o.What.Roles, o.What.Members, o.What.RoleComments = nil, nil, nil // the home's count
	return o, nil
}
