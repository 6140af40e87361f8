package container

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"mtm/admin"
	"mtm/admin/backups"
	"mtm/internal/mtm"
	"mtm/internal/process/durable"
	"mtm/internal/process/retry"
	"mtm/internal/text/units"
)

// pgBackRest keeps the backups and the WAL of one server under one name, a stanza. A node's server changes: a lost volume gives it a new one, and a
// restore gives it a branch of another's history. So a stanza belongs to one unbroken stream of WAL, and not to a node. Its name is chosen when
// that stream begins, and is kept in the volume, where no backup includes it.

const (
	stanzaMark         = "mtm/stanza" // a file in PGDATA with the stanza's name
	defaultRepository  = "/var/lib/pgbackrest"
	defaultBackupEvery = "24h"
	backupRetry        = 10 * time.Second // the first pause after a failure; it doubles up to backupRetryMax
	backupRetryMax     = 10 * time.Minute
	archiveTimeout     = "60s" // a commit reaches the archive within this time, even on a quiet node
)

var taskBackup = retry.Task{Failure: "could not take a backup", Level: slog.LevelError, Hint: "If pgBackRest has failed, its lines above say why."}

// backupConfig says whether this node is backed up.
type backupConfig struct {
	archives bool
	every    time.Duration // between two base backups
}

// read reads the variables for the node with the ID self.
func (b *backupConfig) read(getenv func(string) string, self int) (err error) {
	for _, word := range admin.SplitNodes(getenv("MTM_BACKUP_NODES")) {
		id, err := strconv.Atoi(word)
		if err != nil || !mtm.NodeID(id).Valid() {
			return fmt.Errorf(`MTM_BACKUP_NODES has %q: it must list the numbers of nodes, as in "1 2"`, word)
		}
		b.archives = b.archives || id == self
	}
	every := cmp.Or(getenv("MTM_BACKUP_EVERY"), defaultBackupEvery)
	if b.every, err = units.ParseDuration(every); err != nil || b.every < time.Minute {
		return fmt.Errorf("MTM_BACKUP_EVERY is %q: it must be a duration of at least a minute, such as 24h", every)
	}
	return nil
}

// withDefaults puts the defaults of a node that is backed up before the user's options for PostgreSQL, which then take precedence.
func (b *backupConfig) withDefaults(postgresArgs []string) []string {
	if !b.archives {
		return postgresArgs
	}
	return append([]string{"-c", "archive_timeout=" + archiveTimeout}, postgresArgs...)
}

// archive is a stanza, and the server that it belongs to. A nil archive stands for a node that is not backed up.
type archive struct {
	server *Config
	stanza string
}

// openArchive finds this node's stanza, or names a new one. It returns nil if the node is not to be backed up.
func (c *Config) openArchive() (*archive, error) {
	if !c.backup.archives {
		return nil, c.endStanza() // its WAL is about to have a gap
	}
	if !c.has(stanzaMark) {
		name := fmt.Sprintf("%s-node%d-%s", stanzaWord(c.cluster), c.self.ID, time.Now().UTC().Format("20060102-150405"))
		if err := durable.Replace(filepath.Join(c.data, stanzaMark), []byte(name+"\n")); err != nil {
			return nil, err
		}
	}
	return c.currentArchive()
}

// stanzaWord makes a name fit for pgBackRest, which uses a stanza as the name of a directory.
func stanzaWord(name string) string {
	return strings.Map(func(r rune) rune {
		if 'a' <= r && r <= 'z' || '0' <= r && r <= '9' {
			return r
		}
		return '-'
	}, strings.ToLower(name))
}

func (c *Config) currentArchive() (*archive, error) {
	name, err := os.ReadFile(filepath.Join(c.data, stanzaMark))
	if err != nil {
		return nil, err
	}
	return &archive{server: c, stanza: strings.TrimSpace(string(name))}, nil
}

// endStanza makes the next openArchive name a new stanza. The backups of the old one stay in the repository.
func (c *Config) endStanza() error {
	return errors.Join(os.RemoveAll(filepath.Join(c.dataDir(), backups.File)), c.unmark(stanzaMark))
}

// env has the variables that tell pgBackRest the stanza and its server.
func (a *archive) env() []string {
	if a == nil {
		return nil
	}
	return []string{
		"PGBACKREST_STANZA=" + a.stanza, "PGBACKREST_PG1_PATH=" + a.server.data, "PGBACKREST_PG1_SOCKET_PATH=" + socketDir,
		"PGBACKREST_PG1_USER=" + role, "PGBACKREST_PG1_DATABASE=" + a.server.database,
	}
}

// serverOptions has PostgreSQL archive its WAL. They are options, and not in a file of the server, so that a restored server does not have them.
func (a *archive) serverOptions() []string {
	if a == nil {
		return nil
	}
	return []string{"-c", "archive_mode=on", "-c", "archive_command=pgbackrest archive-push %p"}
}

func (a *archive) pgBackRest(ctx context.Context, args ...string) *exec.Cmd {
	env := slices.Concat(withoutClientSettings(os.Environ()), a.env(), []string{"PGPASSFILE=" + a.server.passFile()})
	return command(ctx, env, append([]string{"pgbackrest"}, args...)...)
}

// alone runs a command of pgBackRest that needs the stanza for itself. pgBackRest would fail if another such command ran; alone waits for it.
func (a *archive) alone(ctx context.Context, args ...string) error {
	lock, err := os.Open(filepath.Join(a.server.data, stanzaMark))
	if err != nil {
		return err
	}
	defer func() { _ = lock.Close() }()
	free := func() bool {
		return !errors.Is(syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB), syscall.EWOULDBLOCK)
	}
	if !retry.Await(ctx, lookEvery, free) {
		return ctx.Err()
	}
	if err := a.pgBackRest(ctx, args...).Run(); err != nil {
		return fmt.Errorf("pgbackrest %s: %w", args[0], err)
	}
	return nil
}

// backUp takes a base backup. It leaves out the directory mtm, since a restored server begins a new cluster, which must not find the old journal.
func (a *archive) backUp(ctx context.Context, options ...string) error {
	return a.alone(ctx, slices.Concat([]string{"backup", "--exclude=mtm", "--log-level-console=info"}, options)...)
}

// create creates the stanza if it does not exist. It fails if the stanza is then in the container's own file system. Archiving goes on there, so
// that WAL does not fill the node's volume, but no backup counts as taken.
func (a *archive) create(ctx context.Context) error {
	if err := a.alone(ctx, "stanza-create"); err != nil {
		return err
	}
	mounts, err := readMounts()
	if err != nil {
		return fmt.Errorf("find the volume of the backups: %w", err)
	}
	return a.checkRepository(cmp.Or(os.Getenv("PGBACKREST_REPO1_PATH"), defaultRepository), mounts)
}

func (a *archive) checkRepository(repository string, mounts mountPoints) error {
	dir := resolved(filepath.Join(repository, "backup", a.stanza))
	if _, err := os.Stat(dir); err == nil && mounts.holding(dir) == "" { // a repository elsewhere has no such directory
		return fmt.Errorf("%s is in no volume, so its backups would be lost with the container: mount a volume there, or name an object store", repository)
	}
	return nil
}

// BackUp takes a backup of the running node whose PGDATA is data. options are further options of pgbackrest backup.
func BackUp(ctx context.Context, data string, options []string) error {
	c := &Config{data: data}
	a, err := c.currentArchive()
	if errors.Is(err, os.ErrNotExist) {
		return errors.New("this container's node does not archive its WAL: run the command on a node that MTM_BACKUP_NODES lists")
	}
	if err == nil {
		err = c.recallNames()
	}
	if err == nil {
		err = Ready(ctx, os.Getenv("MTM_HEALTH_LISTEN")) // any other node may lack commits, or have half a copy
	}
	if err == nil {
		err = a.create(ctx) // the container may not have got to it yet
	}
	if err != nil {
		return err
	}
	return a.backUp(ctx, options...)
}

// keepBackups creates the stanza, and takes a full backup whenever the last one is older than every, until ctx ends. It tells mtmd how that goes.
func (a *archive) keepBackups(ctx context.Context, every time.Duration, log *slog.Logger) {
	state := backups.State{Stanza: a.stanza, Since: time.Now()}
	if known, _ := backups.Read(a.server.dataDir()); known != nil && known.Stanza == a.stanza { // one that cannot be read is replaced
		state = *known
	}
	state.Every = every
	tell := func() {
		if err := state.Write(a.server.dataDir()); err != nil {
			log.Warn("could not save the state of the backups", "error", err)
		}
	}
	tell()
	for afterFailure := backupRetry; ; {
		pause, err := a.backUpIfDue(ctx, &state)
		if ctx.Err() != nil {
			return
		}
		state.Failed = err != nil
		tell()
		if err != nil {
			taskBackup.Failed(log, err, "stanza", a.stanza)
			pause, afterFailure = afterFailure, min(2*afterFailure, backupRetryMax)
		} else {
			taskBackup.Succeeded(log)
			afterFailure = backupRetry
		}
		select {
		case <-ctx.Done():
		case <-time.After(pause):
		}
	}
}

// backUpIfDue returns how long to pause before the next call. It sets state.Since if there is a full backup.
func (a *archive) backUpIfDue(ctx context.Context, state *backups.State) (time.Duration, error) {
	accepts := func() bool {
		return command(ctx, nil, "pg_isready", "--quiet", "--host", socketDir, "--port", port, "--username", role, "--dbname", "template1").Run() == nil
	}
	if !retry.Await(ctx, lookEvery, accepts) {
		return 0, ctx.Err()
	}
	// The stanza comes before the node is ready: until it exists, PostgreSQL cannot archive, and would keep all WAL of the node's first copy.
	if err := a.create(ctx); err != nil {
		return 0, err
	}
	if !retry.Await(ctx, lookEvery, func() bool { return Ready(ctx, os.Getenv("MTM_HEALTH_LISTEN")) == nil }) {
		return 0, ctx.Err()
	}
	info := a.pgBackRest(ctx, "info", "--output=json")
	info.Stdout = nil
	text, err := info.Output()
	if err != nil {
		return 0, fmt.Errorf("pgbackrest info: %w", err)
	}
	last, err := lastFullBackup(text)
	if last.Unix() > 0 {
		state.Since = last
	}
	if wait := time.Until(last.Add(state.Every)); err != nil || wait > 0 {
		return min(wait, state.Every), err
	}
	return 0, a.backUp(ctx, "--type=full")
}

// lastFullBackup finds, in the output of pgbackrest info for one stanza, when the last full backup ended. That is 1970 if there is none.
func lastFullBackup(info []byte) (time.Time, error) {
	var stanzas []struct {
		Backup []struct {
			Type      string               `json:"type"`
			Timestamp struct{ Stop int64 } `json:"timestamp"`
		} `json:"backup"`
	}
	if err := json.Unmarshal(info, &stanzas); err != nil {
		return time.Time{}, fmt.Errorf("the output of pgbackrest info: %w", err)
	}
	var last int64
	for _, stanza := range stanzas {
		for _, backup := range stanza.Backup {
			if backup.Type == "full" {
				last = max(last, backup.Timestamp.Stop)
			}
		}
	}
	return time.Unix(last, 0), nil
}
