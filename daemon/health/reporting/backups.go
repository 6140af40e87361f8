package reporting

import (
	"time"

	"mtm/admin/backups"
	"mtm/admin/overview"
)

// backupProblems warns of the base backups that a container takes of the node with that data_dir.
func backupProblems(dataDir string, now time.Time) (all []overview.Warning) {
	const hint = "The log of this node's container has pgBackRest's error, and pgbackrest info lists the backups."
	state, err := backups.Read(dataDir)
	if err != nil {
		return []overview.Warning{kindBackupFailed.New("the state of its base backups cannot be read",
			"Delete "+backups.File+" in mtmd's data_dir, and restart the container.")}
	}
	if state != nil && state.Failed {
		all = append(all, kindBackupFailed.New("its last attempt at a base backup has failed", hint))
	}
	if state != nil && state.Overdue(now) {
		all = append(all, kindBackupOld.New("it has had no full backup for "+overview.Span(now.Sub(state.Since)), hint))
	}
	return all
}
