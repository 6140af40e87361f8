package devcluster

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"

	"mtm/admin"
	"mtm/operator/runbook"
)

// An image is a whole aged cluster, stopped, which is kept with the results of initdb. To start a copy of it and move that to new
// addresses costs less than init-cluster does, let alone add-node.

// usesImage reports whether the cluster starts from an image. Its mtmd must be set up as that of the image was.
func (o Options) usesImage() bool {
	return o.endsWithCopy() && os.Getenv(templatesVariable) != "" && len(o.MtmdSettings)+len(o.MtmdEnv) == 0 && o.Route == "" && !o.FaultDisks && !o.ClosedPort
}

func (c *Cluster) startImageServers(ctx context.Context) error {
	if err := c.copyImage(ctx); err != nil {
		return err
	}
	return c.forEach(func(n *node) error {
		if err := n.configure(c.opts, c.cred); err != nil {
			return err
		}
		return n.startPostgres(ctx, c.cred, c.opts.DieWithParent)
	})
}

// copyImage gives all nodes their data directories. It first builds the image, if there is none or mtmd has changed.
func (c *Cluster) copyImage(ctx context.Context) error {
	o := c.opts
	shape := Options{
		Nodes: o.Nodes, PgBins: o.PgBins, Database: o.Database, Locale: o.Locale, Encoding: o.Encoding, AllDatabases: o.AllDatabases,
		Mtmd: c.st.Mtmd, Aged: true, NoProxy: true, DieWithParent: true,
	}
	home := filepath.Join(os.Getenv(templatesVariable), fmt.Sprintf("image-%.8x", sha256.Sum256(fmt.Appendf(nil, "%#v", shape))))
	if err := os.MkdirAll(home, 0o755); err != nil {
		return err
	}
	version, err := c.imageVersion()
	if err != nil {
		return err
	}
	unlock, err := lock(ctx, home)
	if err != nil {
		return err
	}
	defer unlock()
	image := filepath.Join(home, "cluster")
	complete := filepath.Join(image, version)
	if _, err := os.Stat(complete); err != nil {
		if err := buildImage(ctx, image, shape); err != nil {
			return fmt.Errorf("build the template in %s: %w", image, err)
		}
		if err := os.WriteFile(complete, nil, 0o644); err != nil {
			return err
		}
	}
	return c.forEach(func(n *node) error {
		return command{path: "cp", args: []string{"-a", filepath.Join(image, filepath.Base(filepath.Dir(n.PgData))), c.dir}}.run(ctx)
	})
}

// imageVersion changes with the programs and the history that an image is made of.
func (c *Cluster) imageVersion() (string, error) {
	mtmd, err := os.Open(c.st.Mtmd)
	if err != nil {
		return "", err
	}
	sum := crc32.NewIEEE()
	_, _ = fmt.Fprint(sum, c.versions(), agedSettings, agedTables, c.opts.historyOf(1), c.opts.historyOf(2))
	_, err = io.Copy(sum, mtmd)
	return fmt.Sprintf("version-%08x", sum.Sum32()), errors.Join(err, mtmd.Close())
}

func buildImage(ctx context.Context, dir string, shape Options) error {
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	c, err := start(ctx, dir, shape, false)
	if err != nil {
		return err
	}
	paused := c.withAdmin(func(nodes []admin.Node) error { return callAll(ctx, nodes, "pause") }) // no node is excluded for stopping first
	if err := errors.Join(paused, c.StopAll(context.WithoutCancel(ctx))); err != nil {
		return err
	}
	return c.forEach(func(n *node) error { return errors.Join(os.Remove(n.PgLog), os.Remove(n.MtmdLog)) })
}

// resumeImage gives the nodes of a copied image their new addresses, and lets them elect again.
func (c *Cluster) resumeImage(ctx context.Context) error {
	if err := c.WaitStatus(ctx, "online", c.IDs()...); err != nil {
		return err
	}
	return c.withAdmin(func(nodes []admin.Node) error {
		move, err := runbook.PlanMove(ctx, nodes, func(a runbook.Address) (*admin.Conn, error) {
			return nil, fmt.Errorf("the template has a node %d", a.ID)
		})
		if err != nil {
			return err
		}
		return errors.Join(move.Apply(ctx), callAll(ctx, nodes, "resume"))
	})
}

func (c *Cluster) withAdmin(f func([]admin.Node) error) error {
	nodes, done, err := c.AdminNodes()
	if err != nil {
		return err
	}
	defer done()
	return f(nodes)
}

func callAll(ctx context.Context, nodes []admin.Node, method string) (err error) {
	for _, n := range nodes {
		err = errors.Join(err, n.Admin.Call(ctx, method, nil, nil))
	}
	return err
}
