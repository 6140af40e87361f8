package serverconf

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgconf"
	"mtm/proto/mtmpb"
)

// maxBytes bounds all entries together. With the applied versions, they must fit into one value of the journal.
const maxBytes = 256 << 10

// entries has at most one for each name and node. Neither it nor an entry is ever changed.
type entries []*mtmpb.ConfigEntry

// merge keeps the later of two entries. The order of merges does not matter.
func (all entries) merge(others entries) (entries, error) {
	all = slices.Clone(all)
	for _, e := range others {
		if err := pgconf.Valid(e.GetName(), e.GetValue()); err != nil {
			return nil, err
		}
		if at := all.index(e.GetName(), e.GetNode()); at < 0 {
			all = append(all, e)
		} else if old := all[at]; cmp.Or(cmp.Compare(e.GetVersion(), old.GetVersion()), cmp.Compare(e.GetValue(), old.GetValue())) > 0 {
			all[at] = e
		}
	}
	if proto.Size(&mtmpb.ConfigEntries{Entries: all}) > maxBytes {
		return nil, fmt.Errorf("the settings would take more than %d kB: reset some", maxBytes>>10)
	}
	return all, nil
}

func (all entries) index(name string, node uint32) int {
	return slices.IndexFunc(all, func(e *mtmpb.ConfigEntry) bool { return e.GetName() == name && e.GetNode() == node })
}

// of gives the entries that count on a node, by name: its own value, or else the cluster's.
func (all entries) of(node mtm.NodeID) map[string]*mtmpb.ConfigEntry {
	wanted := map[string]*mtmpb.ConfigEntry{}
	for _, e := range all {
		if e.GetNode() == 0 {
			wanted[e.GetName()] = e
		}
	}
	for _, e := range all {
		switch shared := wanted[e.GetName()]; {
		case e.GetNode() != uint32(node):
		case e.Value != nil || shared == nil:
			wanted[e.GetName()] = e
		default: // the sum changes with either
			wanted[e.GetName()] = &mtmpb.ConfigEntry{Name: e.GetName(), Value: shared.Value, Version: e.GetVersion() + shared.GetVersion()}
		}
	}
	return wanted
}
