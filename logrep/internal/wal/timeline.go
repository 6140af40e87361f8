package wal

import (
	"fmt"
	"strings"

	"mtm/internal/mtm"
)

// historySQL reads the history file of the server's timeline, in hex because the names of restore points have no encoding. The first timeline
// has no history file.
const historySQL = `encode(pg_read_binary_file('pg_wal/' || left(pg_walfile_name(pg_current_wal_flush_lsn()), 8) || '.history', 0, 16777216, true), 'hex')`

// ancestor is a timeline that the server has left at end, by a recovery or a promotion.
type ancestor struct {
	timeline uint32
	end      mtm.LSN
}

// history lists the ancestors of the server's timeline, the oldest first.
type history []ancestor

func parseHistory(file string) (h history, _ error) {
	for line := range strings.Lines(file) {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		var timeline, high, low uint32
		if _, err := fmt.Sscanf(line, "%d %X/%X", &timeline, &high, &low); err != nil {
			return nil, fmt.Errorf("%w: line %q of the timeline's history file in pg_wal", ErrFormat, line)
		}
		h = append(h, ancestor{timeline, mtm.LSN(high)<<32 | mtm.LSN(low)})
	}
	return h, nil
}

// prefix returns the timeline part of the name of the WAL segment that contains position at, or nothing for the current timeline. The segment in
// which a timeline ends counts as the next timeline's, which starts with a copy of it.
func (h history) prefix(at, segmentSize mtm.LSN) []byte {
	for _, a := range h {
		if at/segmentSize < a.end/segmentSize {
			return fmt.Appendf(nil, "%08X", a.timeline)
		}
	}
	return []byte{}
}
