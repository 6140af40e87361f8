package container

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm/admin/movein"
	"mtm/internal/mtm"
	"mtm/internal/process/durable"
	"mtm/operator/setup"
)

// A server that starts is tried after startPoll, and then ever less often, because it logs each try, and a restore may take hours.
const (
	startPoll    = 100 * time.Millisecond
	startPollMax = 10 * time.Second
)

// prepare makes a node of an empty or a plain server. If an empty one is to create the cluster, it gets the backup that the user has named, or
// else runs the user's scripts.
func (n *node) prepare(ctx context.Context, state volumeState) (err error) {
	if state == empty && n.password == "" && n.method != "trust" {
		return errors.New("POSTGRES_PASSWORD is not set: a new server needs it for its superuser")
	}
	if state == plain && !n.isFirst() {
		return fmt.Errorf("%s has a server, and only the lowest node can bring data: give the volume to node %d, or this node an empty one", n.data, n.nodes[0].ID)
	}
	if err := errors.Join(os.MkdirAll(n.stateDir(), 0o700), durable.Sync(n.data)); err != nil {
		return err
	}
	defer func() {
		if err != nil && n.has(creatingMark) && !n.has(preparedMark) {
			err = errors.Join(err, n.clear())
		}
	}()
	first := false
	if state == empty {
		if first, err = n.awaitOthers(ctx); err != nil {
			return err
		}
		// With this mark, the next start clears what a failure leaves.
		if err := durable.Replace(filepath.Join(n.data, creatingMark), nil); err != nil {
			return err
		}
		if first && n.restore.stanza != "" {
			state, first, err = plain, false, n.restoreBackup(ctx)
		} else {
			err = n.initdb(ctx)
		}
		if err != nil {
			return err
		}
	}
	if err := n.checkRulesFile(ctx); err != nil {
		return err
	}
	err = n.withPrivateServer(ctx, nil, func(conn *pgx.Conn) error {
		if err := n.provideDatabase(ctx, conn, state); err != nil {
			return err
		}
		if first {
			if err := n.runScripts(ctx); err != nil {
				return err
			}
		}
		return n.configure(ctx, conn)
	})
	if err == nil {
		err = n.markPrepared()
	}
	if err != nil {
		return err
	}
	return n.unmark(creatingMark)
}

func (n *node) initdb(ctx context.Context) error {
	// The user's arguments are shell words, as in the official image.
	words := []string{"sh", "-c", `exec initdb "$@" ` + n.initdbArgs, "initdb", "--pgdata", n.newServer(), "--username", n.user, "--no-instructions"}
	if n.password == "" {
		words = append(words, "--auth", "trust")
	} else {
		words = append(words, "--auth", n.method, "--pwfile", "/dev/stdin") // a file would leave the password on the disk
	}
	if n.walDir != "" {
		words = append(words, "--waldir", n.walDir)
	}
	env, err := withUserName(n.env)
	if err != nil {
		return err
	}
	initdb := command(ctx, env, words...)
	initdb.Stdin = strings.NewReader(n.password + "\n")
	if err := initdb.Run(); err != nil {
		return fmt.Errorf("initdb: %w", err)
	}
	if err := n.adoptNewServer(); err != nil {
		return err
	}
	return durable.Replace(n.hbaFile(), []byte("host all all all "+n.method+"\n"))
}

// withUserName gives initdb a name for a user that the image does not know, as with docker run --user.
func withUserName(env []string) ([]string, error) {
	if _, err := user.LookupId(strconv.Itoa(os.Geteuid())); err == nil {
		return env, nil
	}
	file := filepath.Join(socketDir, "passwd")
	err := os.WriteFile(file, fmt.Appendf(nil, "postgres:x:%d:%d::/:/bin/false\n", os.Geteuid(), os.Getegid()), 0o600)
	return append(slices.Clone(env), "LD_PRELOAD=libnss_wrapper.so", "NSS_WRAPPER_PASSWD="+file, "NSS_WRAPPER_GROUP=/etc/group"), err
}

func (n *node) hbaFile() string { return filepath.Join(n.data, "pg_hba.conf") }

// checkRulesFile refuses a server whose rules are in another file than the one that configure checks and completes.
func (n *node) checkRulesFile(ctx context.Context) error {
	ask := command(ctx, n.env, slices.Concat([]string{"postgres", "-C", "hba_file"}, n.postgresArgs, []string{"-D", n.data})...)
	ask.Stdout = nil
	file, err := ask.Output()
	if err != nil {
		return fmt.Errorf("PostgreSQL refuses its options or settings: %w", err)
	}
	if name := strings.TrimSpace(string(file)); filepath.Clean(name) != n.hbaFile() {
		return fmt.Errorf("PostgreSQL's hba_file is %s, but it sees no client's address: remove that setting, and name your rules in MTM_HBA_FILE", name)
	}
	return nil
}

// withPrivateServer runs PostgreSQL, without passwords and without a gateway, while work does. env has further variables for the server. A
// restored server accepts no connection, and so work does not begin, until the server has replayed its WAL and is promoted.
func (n *node) withPrivateServer(ctx context.Context, env []string, work func(*pgx.Conn) error) error {
	private := n.hbaFile() + ".private"
	defer func() { _ = os.Remove(private) }()
	if err := n.writeRules(private, "local all all trust\n"); err != nil {
		return err
	}
	postgres, err := n.startPostgres(env, "-c", "hba_file="+private, "-c", "hot_standby=off", "-c", "archive_mode=off")
	if err != nil {
		return err
	}
	defer func() { _ = postgres.stop(syscall.SIGINT) }() // it has logged why, and what it has committed is durable
	conf, err := pgx.ParseConfig("host=" + socketDir + " port=" + port + " dbname=postgres default_transaction_read_only=off search_path=pg_catalog")
	if err != nil {
		return err
	}
	conf.User = n.user
	for pause := startPoll; ; pause = min(pause*3/2, startPollMax) {
		conn, err := pgx.ConnectConfig(ctx, conf)
		if err == nil {
			defer func() { _ = conn.Close(ctx) }()
			return work(conn)
		}
		if pg, answered := errors.AsType[*pgconn.PgError](err); answered && pg.Code != mtm.CodeCannotConnect {
			return fmt.Errorf("%w. POSTGRES_USER must be a superuser of the server in the volume", err)
		}
		select {
		case <-postgres.done:
			return errors.New("PostgreSQL did not start")
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(pause):
		}
	}
}

// writeRules writes a file that has first, and then the server's pg_hba.conf.
func (n *node) writeRules(path, first string) error {
	rules, err := os.ReadFile(n.hbaFile())
	if err != nil {
		return err
	}
	return durable.Replace(path, []byte(first+strings.TrimPrefix(string(rules), first)))
}

func (n *node) provideDatabase(ctx context.Context, conn *pgx.Conn, state volumeState) error {
	var exists bool
	if err := conn.QueryRow(ctx, "SELECT EXISTS (SELECT FROM pg_database WHERE datname = $1)", n.database).Scan(&exists); err != nil || exists {
		return err
	}
	if state != empty {
		return fmt.Errorf("the server in the volume has no database %q: set POSTGRES_DB to one that it has", n.database)
	}
	_, err := conn.Exec(ctx, "CREATE DATABASE "+pgx.Identifier{n.database}.Sanitize())
	return err
}

// configure makes the settings, mtmd's role, and the rule by which the gateway's clients authenticate.
func (n *node) configure(ctx context.Context, conn *pgx.Conn) error {
	local := "local all all " + n.method + "\n"
	if err := n.writeRules(n.hbaFile()+".private", local); err != nil { // PostgreSQL lists the file, whether or not it has loaded it
		return err
	}
	server, err := movein.Read(ctx, conn, n.database, role)
	if err != nil {
		return err
	}
	if why := server.KeepsOut(movein.Gateway{Listen: ":" + port, HasRules: os.Getenv("MTM_HBA_FILE") != ""}); why != "" {
		return fmt.Errorf("the gateway would admit clients that pg_hba.conf keeps out (%s): mount your rules, and name them in MTM_HBA_FILE on all nodes",
			strings.ReplaceAll(why, ".private", ""))
	}
	password, err := n.daemonPassword()
	if err != nil {
		return err
	}
	if err := setup.Configure(ctx, conn, password); err != nil {
		return err
	}
	return n.writeRules(n.hbaFile(), local)
}

// daemonPassword is the password of mtmd's role on this node. The first call chooses it, and stores it in the volume.
func (c *Config) daemonPassword() (string, error) {
	const prefix = "*:*:*:" + role + ":"
	line, err := os.ReadFile(c.passFile())
	if errors.Is(err, os.ErrNotExist) {
		line = []byte(prefix + rand.Text() + "\n")
		err = durable.Replace(c.passFile(), line)
	}
	return strings.TrimSpace(strings.TrimPrefix(string(line), prefix)), err
}
