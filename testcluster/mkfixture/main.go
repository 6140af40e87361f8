// Mkfixture makes the fixture of a release, from what that release's own programs store. Run it in the root of the repository:
//
//	go run ./testcluster/mkfixture 0.7.0
//
// The release must be in the table of package releases, which describes the parts of a fixture.
package main

import (
	"archive/zip"
	"bytes"
	"compress/flate"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"time"

	"mtm/internal/testutil/releases"
	"mtm/testcluster"
	"mtm/testcluster/devcluster"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "mkfixture:", err)
		os.Exit(1)
	}
}

func run(args []string) (err error) {
	if len(args) != 1 {
		return errors.New("usage: go run ./testcluster/mkfixture RELEASE")
	}
	release, found := releases.Find(releases.Name(args[0]))
	if !found {
		return fmt.Errorf("add release %s to internal/testutil/releases first", args[0])
	}
	archive := filepath.Join("internal/testutil/releases", release.Archive())
	if _, err := os.Stat(archive); err == nil {
		return fmt.Errorf("%s exists, and a fixture is never changed", archive)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, 20*time.Minute)
	defer cancel()

	m := &maker{release: release}
	if m.bin, err = testcluster.BuildRelease(ctx, release.Commit); err != nil {
		return err
	}
	if m.dir, err = os.MkdirTemp("", "mtm-"); err != nil {
		return err
	}
	if err := m.make(ctx); err != nil {
		return fmt.Errorf("%w; the logs are in %s", err, m.dir)
	}
	if err := pack(archive, m.path("")); err != nil {
		return err
	}
	return os.RemoveAll(m.dir)
}

// maker collects the parts of one fixture.
type maker struct {
	release releases.Release
	bin     string // has the release's programs
	dir     string // has the cluster and the parts
	cluster *devcluster.Cluster
}

func (m *maker) make(ctx context.Context) (err error) {
	if err := errors.Join(os.Chmod(m.dir, 0o755), os.Mkdir(m.path(""), 0o700)); err != nil { // PostgreSQL's user must enter m.dir
		return err
	}
	m.cluster, err = devcluster.Start(ctx, filepath.Join(m.dir, "cluster"), devcluster.Options{
		Nodes: 2, Referee: true, Mtmd: filepath.Join(m.bin, "mtmd"), Settings: statementLog,
		NoInit: true, NoProxy: true, QuickRejoin: true, DieWithParent: true,
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, m.cluster.KillAll(context.WithoutCancel(ctx))) }()
	for _, step := range []func(context.Context) error{
		m.install, m.makeObjects, m.fillSegment, m.writeItems, m.catchUp, m.saveRows, m.leaveUnfinished, m.saveDirectories, m.makeBundles,
	} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (m *maker) path(part releases.Part) string { return filepath.Join(m.dir, "fixture", string(part)) }

func (m *maker) save(file releases.Part, text string) error {
	return os.WriteFile(m.path(file), []byte(text), 0o600)
}

func (m *maker) mtmctl(ctx context.Context, args ...string) error {
	if out, err := exec.CommandContext(ctx, filepath.Join(m.bin, "mtmctl"), args...).CombinedOutput(); err != nil {
		return fmt.Errorf("mtmctl %s: %w: %s", args[0], err, out)
	}
	return nil
}

func (m *maker) makeBundles(ctx context.Context) error {
	if m.release.Bundle == 0 {
		return nil
	}
	return m.mtmctl(ctx, "cert", "bundle", "--cert-dir", m.path(releases.CertDir), "--cluster", "shop", "--node", "1=db1:7433", "--referee", "db3:7433")
}

// pack writes the files below dir into a zip archive.
func pack(archive, dir string) error {
	var data bytes.Buffer
	w := zip.NewWriter(&data)
	w.RegisterCompressor(zip.Deflate, func(out io.Writer) (io.WriteCloser, error) { return flate.NewWriter(out, flate.BestCompression) })
	if err := errors.Join(w.AddFS(os.DirFS(dir)), w.Close()); err != nil {
		return err
	}
	return os.WriteFile(archive, data.Bytes(), 0o644)
}
