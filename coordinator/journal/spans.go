package journal

import "mtm/internal/mtm"

// spanSets are the numbers of transactions, per origin.
type spanSets map[mtm.NodeID]mtm.Spans

func (s spanSets) has(gid mtm.GID) bool { return s[gid.Origin].Has(gid.Seq) }

func (s spanSets) add(gid mtm.GID) {
	s[gid.Origin] = s[gid.Origin].AddOne(gid.Seq)
}

func (s spanSets) addAll(more spanSets) {
	for origin, list := range more {
		for _, p := range list {
			s[origin] = s[origin].Add(p)
		}
	}
}

// covers reports whether everything of other is in s.
func (s spanSets) covers(other spanSets) bool {
	for origin, list := range other {
		for _, p := range list {
			if !s[origin].Covers(p) {
				return false
			}
		}
	}
	return true
}

// haveSets is what a request says that its sender has.
func haveSets(have []mtm.OriginHave) spanSets {
	s := spanSets{}
	for _, h := range have {
		list := mtm.Spans{{First: 0, Last: h.Upto}}
		for _, p := range h.Above {
			list = list.Add(p)
		}
		s[h.Origin] = list
	}
	return s
}
