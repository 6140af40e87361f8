// Package releases lists the releases of mtm, and keeps a fixture of each: an archive of what its programs have stored.
//
// Every later release must open a fixture whole, so a fixture is never changed. docs/contributing/formats.md says what one contains,
// and how testcluster/mkfixture adds one.
package releases

import "slices"

// Name is the number of a release, such as 0.7.0.
type Name string

// Formats has the versions of the stored formats that a release writes. 0: it stores no such thing.
type Formats struct {
	Record  byte // the newest version of a journal record
	Note    int  // the journal's record of PostgreSQL; 0 is a WAL position
	Events  int  // the file of events, beside which the file of incidents lies
	Schema  int  // schema mtm
	Referee int  // the referee's store
	Bundle  int
}

// Release is a published version of mtm.
type Release struct {
	Name   Name
	Commit string
	Formats
}

// All lists the releases, oldest first.
var All = []Release{
	{"0.1.0", "a5c4038", Formats{Record: 1, Schema: 3, Referee: 1}},
	{"0.2.0", "da77b3b", Formats{Record: 2, Events: 1, Schema: 6, Referee: 1, Bundle: 1}},
	{"0.3.0", "e6519b56", Formats{Record: 3, Events: 1, Schema: 7, Referee: 1, Bundle: 1}},
	{"0.4.0", "60ebeeb6", Formats{Record: 4, Events: 1, Schema: 8, Referee: 1, Bundle: 1}},
	{"0.5.0", "366f822a", Formats{Record: 4, Events: 1, Schema: 8, Referee: 1, Bundle: 1}},
	{"0.6.0", "ab541586", Formats{Record: 4, Note: 1, Events: 1, Schema: 8, Referee: 1, Bundle: 1}},
	{"0.7.0", "0c813dcc", Formats{Record: 4, Note: 1, Events: 1, Schema: 8, Referee: 1, Bundle: 1}},
}

// Previous is the newest release, the only one whose nodes work beside this tree's.
func Previous() Release { return All[len(All)-1] }

// Find looks a release up in All.
func Find(name Name) (r Release, found bool) {
	if i := index(name); i >= 0 {
		return All[i], true
	}
	return Release{}, false
}

// Named is Find for a name in the source. It panics if there is no such release.
func Named(name Name) Release {
	r, found := Find(name)
	if !found {
		panic("no release " + name)
	}
	return r
}

// AtLeast reports whether r is the named release or a later one.
func (r Release) AtLeast(name Name) bool { return index(r.Name) >= index(Named(name).Name) }

func index(name Name) int {
	return slices.IndexFunc(All, func(r Release) bool { return r.Name == name })
}

// SequenceModes lists the values of mtm.sequence_mode that r knows. The first is the default in a cluster that r has made.
func (r Release) SequenceModes() []string {
	modes := []string{"step", "monotonic", "block", "off"}
	if r.AtLeast("0.3.0") {
		return append([]string{"ascending", "dense"}, modes...)
	}
	return modes
}
