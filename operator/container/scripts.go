package container

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// scriptDir has what is run once, on the server that creates the cluster.
const scriptDir = "/docker-entrypoint-initdb.d"

const psql = "psql --no-psqlrc --no-password --set ON_ERROR_STOP=1"

// runners have a command of bash for the file $0, by the end of its name.
var runners = map[string]string{
	".sh":      `if [ -x "$0" ]; then "$0"; else . "$0"; fi`,
	".sql":     psql + ` --file "$0"`,
	".sql.gz":  `gzip -dc "$0" | ` + psql,
	".sql.xz":  `xz -dc "$0" | ` + psql,
	".sql.zst": `zstd -dc "$0" | ` + psql,
}

func (n *node) runScripts(ctx context.Context) error {
	entries, err := os.ReadDir(scriptDir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	env := append(slices.Clone(n.env), "PGHOST="+socketDir, "PGPORT="+port, "PGUSER="+n.user, "PGDATABASE="+n.database,
		"POSTGRES_USER="+n.user, "POSTGRES_PASSWORD="+n.password, "POSTGRES_DB="+n.database)
	for _, e := range entries {
		path, runner := filepath.Join(scriptDir, e.Name()), ""
		for suffix, command := range runners {
			if strings.HasSuffix(path, suffix) {
				runner = command
			}
		}
		if runner == "" {
			n.log.Info("ignoring a file", "file", path)
			continue
		}
		n.log.Info("running a script", "file", path)
		if err := command(ctx, env, "bash", "-eo", "pipefail", "-c", runner, path).Run(); err != nil {
			return fmt.Errorf("%s: %w. The next start begins anew", path, err)
		}
	}
	return nil
}
