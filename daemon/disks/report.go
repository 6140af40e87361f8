package disks

import (
	"fmt"

	ctl "mtm/admin"
	"mtm/admin/overview"
	"mtm/internal/mtm"
	"mtm/internal/pg/fulldisk"
)

var kindDiskSpace = overview.Declare(overview.Declaration{
	Section: overview.OfSpace, Code: overview.CodeDiskSpace, Page: "failing-nodes.md#a-full-disk",
	Grading: "warning with under both 2 GiB and 10 % free; critical with under 64 MiB",
	Meaning: "The disk of `data_dir`, or of PostgreSQL's data or WAL, is full or nearly so. On a full disk, statements that add rows fail with `53100`.",
	Remedy:  "Free some space. `DROP TABLE` and `TRUNCATE` still work.",
})

// FreeData is the hint for a disk that holds tables.
const FreeData = "Free some space on that disk, for example with DROP TABLE or TRUNCATE through any gateway."

// Space is the measure of one directory's disk, in bytes.
type Space struct {
	Name       string // the label of its metrics
	Free, Size int64
}

// Spaces lists the directories that mtmd may look at.
func (k *Keeper) Spaces() (all []Space) {
	for _, d := range *k.shown.Load() {
		for _, name := range d.names {
			if d.size > 0 {
				all = append(all, Space{name, d.free, d.size})
			}
		}
	}
	return all
}

// Problems has a warning for each disk that is full, or nearly so.
func (k *Keeper) Problems() (all []overview.Warning) {
	for _, d := range *k.shown.Load() {
		all = append(all, d.problems()...)
	}
	return all
}

func (d *disk) problems() []overview.Warning {
	w := kindDiskSpace.New(fmt.Sprintf("the disk of %s is nearly full: %s are free", d.path, ctl.Size(d.free)), d.remedy())
	switch {
	case d.lacking > 0:
		w.Severity = overview.Critical
		w.Message = fmt.Sprintf("the disk of %s is full: statements that add rows fail until %s more are free", d.path, ctl.Size(d.lacking))
	case d.size == 0:
		return nil
	case d.free < criticalBytes:
		w.Severity = overview.Critical
	case d.free >= min(lowBytes, d.size/lowShare):
		return nil
	}
	return []overview.Warning{w}
}

func (d *disk) remedy() string {
	switch {
	case d.role&holdsData != 0:
		return FreeData
	case d.role&holdsWAL != 0:
		return "Free some space on that disk. If pg_wal is large, see what keeps it: pg_replication_slots, pg_stat_archiver or max_wal_size."
	}
	return "Free some space on that disk."
}

// errFull is for any client, so it names no path.
var errFull = &mtm.Error{
	Code: fulldisk.Code, Msg: "could not write: no space left on a disk of this node",
	Detail: "DROP TABLE, TRUNCATE, DELETE and VACUUM still work. Other writes resume by themselves when there is room.",
	Hint:   "See mtmctl status.",
}
