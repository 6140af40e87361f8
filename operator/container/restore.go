package container

import (
	"context"
	"errors"
	"fmt"
	"regexp"

	"github.com/jackc/pgx/v5"

	"mtm/logrep/conninfo"
	"mtm/operator/setup"
)

// restoreConfig names the backup from which a new cluster is created.
type restoreConfig struct {
	stanza  string // empty: a new cluster begins empty
	time    string // the recovery target; empty: the end of the archived WAL
	options string // of mtmctl finish-restore, as shell words
}

// restoreTime is the form of a time that pgBackRest and PostgreSQL read alike. Without a zone, each would assume its own.
var restoreTime = regexp.MustCompile(`^\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(\.\d+)?[+-]\d\d(:?\d\d)?$`)

// restoreCommand fetches one file of WAL. PostgreSQL takes every exit code up to 125 for the end of the WAL, and would then promote a server that
// lacks later commits. Only pgBackRest's code 1 means that the file does not exist, so any higher code becomes one that stops PostgreSQL.
const restoreCommand = "pgbackrest archive-get %f %p || exit $(($? > 1 ? 255 : 1))"

func (r *restoreConfig) read(getenv func(string) string) error {
	*r = restoreConfig{stanza: getenv("MTM_RESTORE_FROM"), time: getenv("MTM_RESTORE_TIME"), options: getenv("MTM_RESTORE_OPTIONS")}
	switch {
	case r.stanza == "" && r.time != "":
		return errors.New(`MTM_RESTORE_TIME needs MTM_RESTORE_FROM: set that to a stanza that "pgbackrest info" lists`)
	case r.time != "" && !restoreTime.MatchString(r.time):
		return fmt.Errorf("MTM_RESTORE_TIME is %q: write it as YYYY-MM-DD 14:29:00+00, with the offset of its time zone", r.time)
	}
	return nil
}

// restoreBackup fills an empty PGDATA from the backup, and makes that a plain server which belongs to no cluster.
func (n *node) restoreBackup(ctx context.Context) error {
	n.log.Info("restoring a backup", "stanza", n.restore.stanza, "time", n.restore.time)
	source := &archive{server: n.Config, stanza: n.restore.stanza}
	args := []string{"restore", "--log-level-console=info", "--recovery-option=restore_command=" + restoreCommand}
	if n.restore.time != "" {
		args = append(args, "--type=time", "--target="+n.restore.time, "--target-action=promote")
	}
	// pgBackRest, too, wants an empty directory.
	if err := source.pgBackRest(ctx, append(args, "--pg1-path="+n.newServer())...).Run(); err != nil {
		return fmt.Errorf(`pgbackrest restore: %w. Compare MTM_RESTORE_FROM and MTM_RESTORE_TIME with what "pgbackrest info" lists`, err)
	}
	if err := n.adoptNewServer(); err != nil {
		return err
	}
	if err := n.withPrivateServer(ctx, source.env(), func(conn *pgx.Conn) error { return n.leaveOldCluster(ctx, conn) }); err != nil {
		return fmt.Errorf("restore from %s: %w", n.restore.stanza, err)
	}
	return nil
}

// leaveOldCluster takes a restored and promoted server out of the cluster that was backed up, and gives it this container's passwords.
func (n *node) leaveOldCluster(ctx context.Context, conn *pgx.Conn) error {
	if err := n.provideDatabase(ctx, conn, plain); err != nil {
		return err
	}
	url := fmt.Sprintf("host=%s port=%s user=%s dbname=%s", socketDir, port, conninfo.Quote(n.user), conninfo.Quote(n.database))
	finish := []string{"sh", "-c", `exec mtmctl finish-restore "$@" ` + n.restore.options, "mtmctl", "--yes", "--url", url}
	if err := command(ctx, n.env, finish...).Run(); err != nil {
		return fmt.Errorf("mtmctl finish-restore: %w. POSTGRES_DB must name the main database of the old cluster, and MTM_RESTORE_OPTIONS gives further options", err)
	}
	n.log.Info("the backup is restored; this container now creates the cluster by itself")
	for _, setting := range []string{"restore_command", "recovery_target_time", "recovery_target_action"} {
		if _, err := conn.Exec(ctx, "ALTER SYSTEM RESET "+setting); err != nil {
			return err
		}
	}
	password, err := n.daemonPassword()
	if err == nil {
		err = setup.SetPassword(ctx, conn, role, password)
	}
	if err == nil && n.password != "" {
		err = setup.SetPassword(ctx, conn, n.user, n.password)
	}
	return err
}
