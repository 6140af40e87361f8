package payload

import (
	"bytes"
	"fmt"
	"slices"

	"mtm/internal/mtm"
	"mtm/internal/text/anybytes"
)

// logicalHeader is the bytes of a logical message before its prefix: flags and LSN.
const logicalHeader = 1 + 8

// IsFootprint reports whether f holds an mtm.Footprint: the record of what the transaction locked or read without changing it.
func (f Frame) IsFootprint() bool { return f.hasPrefix(mtm.FootprintPrefix) }

// hasPrefix reports whether f holds a logical message with that prefix.
func (f Frame) hasPrefix(prefix string) bool {
	return f.Kind == 'M' && len(f.Body) > logicalHeader && bytes.HasPrefix(f.Body[logicalHeader:], []byte(prefix+"\x00"))
}

// onlyLocksRows reports whether f holds a record of what the transaction locked or read (mtm.Footprint) that has nothing but row locks, as from
// foreign keys. Only such a record allows merging the transaction with others (Joinable).
func (f Frame) onlyLocksRows() bool {
	// The content starts after the prefix, its terminating zero byte, and the 4-byte length.
	const content = logicalHeader + len(mtm.FootprintPrefix) + 1 + 4
	if !f.IsFootprint() || len(f.Body) < content {
		return false
	}
	locks, err := ParseFootprint(f.Body[content:])
	return err == nil && OnlyRows(locks)
}

// OnlyRows reports whether f has nothing but row locks.
func OnlyRows(f mtm.Footprint) bool {
	return len(f.Advisory) == 0 && len(f.Tables) == 0 && f.Access == nil
}

// AddRowLocks adds the keys of more to the element of all that has the same table, mode and columns, or else appends more.
func AddRowLocks(all []mtm.RowLocks, more mtm.RowLocks) []mtm.RowLocks {
	at := slices.IndexFunc(all, func(l mtm.RowLocks) bool {
		return l.TableName == more.TableName && l.Mode == more.Mode && slices.Equal(l.Columns, more.Columns)
	})
	if at < 0 {
		return append(all, more)
	}
	all[at].Keys = append(all[at].Keys, more.Keys...)
	return all
}

// ParseFootprint parses the JSON record of what a transaction locked or read without changing it. It rejects advisory and table locks with an invalid
// mode or kind of key.
func ParseFootprint(content []byte) (mtm.Footprint, error) {
	var f mtm.Footprint
	if err := anybytes.Unmarshal(content, &f); err != nil {
		return f, fmt.Errorf("%w: footprint: %w", ErrPayload, err)
	}
	for _, l := range f.Advisory {
		if l.Mode != mtm.LockShare && l.Mode != mtm.LockExclusive || l.ObjSubID != 1 && l.ObjSubID != 2 {
			return f, fmt.Errorf("%w: footprint: invalid advisory lock %+v", ErrPayload, l)
		}
	}
	for _, l := range f.Tables {
		if !l.Mode.Valid() {
			return f, fmt.Errorf("%w: footprint: no lock mode for table %s.%s", ErrPayload, l.Schema, l.Name)
		}
	}
	return f, nil
}
