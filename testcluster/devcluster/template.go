package devcluster

import (
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
)

// templatesVariable names a directory, writable by PostgreSQL's user, in which results of initdb are kept. Copying one takes a tenth of the time.
const templatesVariable = "MTM_INITDB_CACHE"

// makeDataDir gives n a data directory as initdb and its history leave it. Each node ID has a template of its own, so that the nodes of a cluster differ
// in their system identifiers.
func (n *node) makeDataDir(ctx context.Context, o Options, cred *syscall.Credential) error {
	past := o.historyOf(n.ID)
	initdb := func(dir string) error {
		// --no-sync: initdb's own fsyncs take seconds, and what matters is written later, with fsync on.
		err := command{path: filepath.Join(n.PgBin, "initdb"), cred: cred, args: []string{
			"-D", dir, "-U", superuser, "-A", "trust", "-E", o.Encoding, "--locale", o.Locale, "--no-sync",
		}}.run(ctx)
		if err != nil {
			return err
		}
		return n.age(ctx, dir, past, cred)
	}
	cache := os.Getenv(templatesVariable)
	if cache == "" {
		return initdb(n.PgData)
	}
	template := filepath.Join(cache, fmt.Sprintf("%x", sha256.Sum256(fmt.Appendf(nil, "%q %q %q %q %d %v", n.PgBin, n.PgVersion, o.Encoding, o.Locale, n.ID, past))))
	if _, err := os.Stat(template); err != nil {
		aside := fmt.Sprintf("%s.%d", template, n.PgPort)
		if err := initdb(aside); err != nil {
			return err
		}
		if os.Rename(aside, template) != nil { // another cluster was faster
			if err := os.RemoveAll(aside); err != nil {
				return err
			}
		}
	}
	return command{path: "cp", cred: cred, args: []string{"-a", template + "/.", n.PgData}}.run(ctx)
}
