package disks

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"syscall"
	"time"

	"mtm/internal/mtm"
	"mtm/internal/pg/fulldisk"
	"mtm/internal/process/durable"
)

const (
	// The pauses between the probes of a blind disk that stays full. For each, PostgreSQL runs a program.
	firstProbe = 5 * time.Second
	lastProbe  = time.Minute

	// listEvery is how soon the loss of pieces in PostgreSQL's directories is noticed.
	listEvery = 5 * time.Second
)

// disk is one file system of the node. Only the Keeper's goroutine uses it.
type disk struct {
	usage
	path   string
	names  []string // of its directories, see Space
	device uint64
	shelf  shelf
	local  bool // shelf is a localShelf, which needs no PostgreSQL
	// blind is set if mtmd may not look at path. Such a disk always has a reserve, and is measured only if pieces have gone or space has run out.
	blind   *fulldisk.Shelf
	probed  time.Time
	probes  int       // since anything has happened that could change the free space
	doubted bool      // a probe is wanted, although the disk is not known to be full
	listed  time.Time // when held was read
	lacking int64     // above 0 while it is full
}

// findDisks gives one disk for each file system. pg is nil while PostgreSQL is not known.
func findDisks(dataDir string, pg *server) []*disk {
	var all []*disk
	add := func(r role, name, path string, inServer *fulldisk.Shelf, visible bool) *disk {
		d := &disk{usage: usage{role: r}, path: path, names: []string{name}, shelf: localShelf(path), local: inServer == nil}
		if inServer != nil {
			d.shelf = *inServer
		}
		if info, err := os.Stat(path); err == nil && visible {
			if stat, is := info.Sys().(*syscall.Stat_t); is {
				d.device = stat.Dev
			}
			if i := slices.IndexFunc(all, func(other *disk) bool { return other.blind == nil && other.device == d.device }); i >= 0 {
				all[i].role, all[i].names = all[i].role|r, append(all[i].names, name)
				if r == holdsData {
					all[i].path = path // the directory that SQL can empty
				}
				return all[i]
			}
		} else {
			d.blind = inServer
		}
		all = append(all, d)
		return d
	}
	add(holdsJournal, "data_dir", dataDir, nil, true)
	if pg != nil {
		data := add(holdsData, "postgres", pg.dir, new(pg.shelf(fulldisk.InData)), pg.local)
		if pg.walWithData {
			data.role, data.names = data.role|holdsWAL, append(data.names, "wal")
		} else if add(holdsWAL, "wal", pg.wal(), new(pg.shelf(fulldisk.InWAL)), pg.local); data.blind != nil {
			data.role |= holdsWAL // as it does unless pg_wal is a link
		}
	}
	return all
}

// occasion is what has happened since the last look at the disks.
type occasion struct {
	pg     *server // nil: PostgreSQL is down
	needed bool    // see Keeper.Need
	alarm  bool    // PostgreSQL has reported a full disk
}

// tend measures the disk, decides whether it is full, and releases or allocates pieces.
func (d *disk) tend(ctx context.Context, now occasion) error {
	if measured, err := d.measure(ctx, now); err != nil || !measured {
		return err
	}
	d.lacking = d.lacks(d.lacking > 0)
	for {
		piece, due := d.toRelease(now.needed || now.pg == nil)
		size := int64(0)
		if !due {
			if piece, due = d.toTake(); !due {
				return nil
			}
			size = d.piece()
		}
		if err := d.shelf.Resize(ctx, piece, size); err != nil {
			d.listed = time.Time{}
			return errors.Join(fmt.Errorf("the reserve on the disk of %s: %w", d.path, err), d.shelf.Resize(ctx, piece, 0))
		}
		d.free, d.held[piece] = d.free+d.held[piece]-size, size
	}
}

// measure updates the usage, and reports whether there is anything to decide.
func (d *disk) measure(ctx context.Context, now occasion) (measured bool, err error) {
	if d.blind == nil {
		if d.free, d.size, err = durable.Space(d.path); err != nil || d.size == 0 || d.free >= lowBytes {
			d.lacking = 0
			return false, err
		}
	}
	if !d.local && now.pg == nil {
		return false, nil
	}
	if d.local || now.alarm || time.Since(d.listed) >= listEvery { // the journal, PostgreSQL and operators remove pieces too
		had := d.count()
		if d.held, err = d.shelf.Sizes(ctx); err != nil {
			return false, err
		}
		d.listed, d.doubted = time.Now(), d.doubted || d.count() < had
	}
	if d.blind != nil {
		if probed, err := d.probe(ctx, now); !probed {
			return now.needed && d.lacking > 0 && err == nil, err // the last measure decides what to release
		}
	}
	return true, d.measureAhead(ctx, now.pg)
}

// probe measures a blind disk if that is due.
func (d *disk) probe(ctx context.Context, now occasion) (probed bool, err error) {
	if now.alarm || now.needed {
		d.probes = 0
	}
	d.doubted = d.doubted || now.alarm || d.probed.IsZero() && d.count() < pieces
	if !d.doubted && d.lacking == 0 || time.Since(d.probed) < mtm.Backoff(firstProbe, lastProbe, d.probes) {
		return false, nil
	}
	d.probed, d.probes, d.doubted = time.Now(), d.probes+1, false
	if d.free, err = d.blind.Free(ctx); err != nil {
		d.doubted = true
		return false, fmt.Errorf("measure the disk of %s: %w", d.path, err)
	}
	return true, nil
}

func (d *disk) measureAhead(ctx context.Context, pg *server) (err error) {
	switch d.ahead = 0; {
	case d.role&holdsData != 0 || d.lacks(true) == 0:
	case d.role&holdsWAL == 0:
		d.ahead = segment // the journal's present one, which may have just begun
	case pg != nil:
		d.ahead, err = pg.walAhead(ctx)
	}
	return err
}
