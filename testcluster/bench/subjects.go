package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"
)

// subject is one thing that can be measured alone. It prints its own table, and gives its lines of the table of goals.
type subject struct {
	name    string
	measure func(*lab, context.Context) ([]goal, error)
	// programs reports what is missing of the programs that it needs besides PostgreSQL's; may be nil.
	programs func(choices) error
	// ownClusters says that it starts clusters of its own, beside which the shared one must not run.
	ownClusters bool
	// optional says that it runs only if it is named.
	optional bool
}

// Words of -subjects that are not in subjects.
const (
	requiredSubjects = "required" // all that are not optional
	pgbenchSubject   = "pgbench"  // the comparison with stock PostgreSQL
)

// subjects are measured in this order. The last one on the shared cluster is the one that leaves most behind.
var subjects = []subject{
	{name: "shop", measure: (*lab).shop, programs: sysbenchPrograms, ownClusters: true},
	{name: "scrub", measure: (*lab).scrub, programs: ownerPrograms, ownClusters: true},
	{name: "sysbench", measure: (*lab).sysbench, programs: sysbenchPrograms},
	{name: "reads", measure: (*lab).reads, programs: readsPrograms},
	{name: "function", measure: (*lab).function},
	{name: "queue", measure: (*lab).queue},
	{name: "ddl", measure: (*lab).ddl},
	{name: "migration", measure: (*lab).migration},
	{name: "bulk", measure: (*lab).bulk},
	{name: "roundtrips", measure: (*lab).roundTrips, ownClusters: true},
	{name: "deployment", measure: (*lab).deployment, programs: sysbenchPrograms, ownClusters: true},
	{name: "readers", measure: (*lab).readers, ownClusters: true},
	{name: "features", measure: (*lab).features, ownClusters: true},
	{name: "restore", measure: (*lab).restore, ownClusters: true},
	{name: "installers", measure: (*lab).installers, programs: installersPrograms, ownClusters: true},
	{name: "application", measure: (*lab).application, ownClusters: true},
	{name: "tpcb", measure: (*lab).tpcb, ownClusters: true, optional: true},
	{name: "cost", measure: (*lab).cost, programs: ownerPrograms, ownClusters: true, optional: true},
	{name: "owner", measure: (*lab).owner, programs: ownerPrograms, ownClusters: true, optional: true},
	{name: "release", measure: (*lab).release, ownClusters: true},
	{name: "tpcc", measure: (*lab).tpcc, programs: tpccPrograms, ownClusters: true},
	{name: "one-node", measure: (*lab).oneNode, programs: ownerPrograms, ownClusters: true},
	{name: "all-nodes", measure: (*lab).allNodes, programs: ownerPrograms, ownClusters: true},
	{name: "far-nodes", measure: (*lab).farNodes, programs: ownerPrograms, ownClusters: true},
	{name: "contend", measure: (*lab).contend, ownClusters: true},
	{name: "long", measure: (*lab).long, ownClusters: true},
	{name: "databases", measure: (*lab).databases, programs: ownerPrograms},
	{name: "rotation", measure: (*lab).rotation, ownClusters: true},
	{name: "growth", measure: (*lab).growth, ownClusters: true, optional: true},
}

func subjectNames() (names []string) {
	for _, s := range subjects {
		names = append(names, s.name)
	}
	return names
}

// explainRequired says which subjects requiredSubjects leaves out.
func explainRequired() string {
	var optional []string
	for _, s := range subjects {
		if s.optional {
			optional = append(optional, s.name)
		}
	}
	return requiredSubjects + " is all but " + strings.Join(optional, ", ")
}

// pgbenchFlags ask for the comparison with stock PostgreSQL, unless -subjects is given.
var pgbenchFlags = []string{"systems", "workloads", "clients", "scale", "against"}

// subjectsOf gives the subjects that the flags ask for, or none for the comparison with stock PostgreSQL. It refuses flags that would be ignored.
func subjectsOf(fs *flag.FlagSet, text string) ([]subject, error) {
	given := func(names ...string) (found string) {
		fs.Visit(func(f *flag.Flag) {
			if slices.Contains(names, f.Name) {
				found = f.Name
			}
		})
		return found
	}
	if text == pgbenchSubject || text == "" && given(pgbenchFlags...) != "" {
		if name := given("spread", "alone", "rows", "table-rows", "allow-elections"); name != "" {
			return nil, fmt.Errorf("-%s does not apply to the subject %s: name others with -subjects", name, pgbenchSubject)
		}
		return nil, nil
	}
	if name := given("systems", "workloads"); name != "" {
		return nil, fmt.Errorf("-%s applies only to -subjects %s", name, pgbenchSubject)
	}
	return chooseSubjects(cmp.Or(text, requiredSubjects))
}

// chooseSubjects reads the value of -subjects.
func chooseSubjects(text string) ([]subject, error) {
	names := strings.Split(text, ",")
	for _, name := range names {
		if name != requiredSubjects && !slices.Contains(subjectNames(), name) {
			return nil, fmt.Errorf("subject %q: there are %s; %s; %s must stand alone",
				name, strings.Join(subjectNames(), ", "), explainRequired(), pgbenchSubject)
		}
	}
	return slices.DeleteFunc(slices.Clone(subjects), func(s subject) bool {
		return !slices.Contains(names, s.name) && (s.optional || !slices.Contains(names, requiredSubjects))
	}), nil
}

// choices are the flags that subjects read. Where one is zero, each subject has its own default.
type choices struct {
	rounds    int
	seconds   int
	rows      int
	tableRows int
	scale     int
	clients   []int
	quick     bool
	spread    bool // sysbench's clients are on all nodes
	alone     bool // the systems that mtm is compared with are left out
	elections bool // are no failure
	check     bool
	against   string
	settings  []string
	mtmdSet   []string
}

// turnSeconds is the length of a turn for a subject whose default is usual.
func (c choices) turnSeconds(usual int) int {
	switch {
	case c.seconds > 0:
		return c.seconds
	case c.quick:
		return max(1, usual/2)
	}
	return usual
}

// largeRows is the size of a large transaction for a subject whose default is usual.
func (c choices) largeRows(usual int) int {
	switch {
	case c.rows > 0:
		return c.rows
	case c.quick:
		return usual / 10
	}
	return usual
}

func (c choices) clientCounts(usual ...int) []int {
	if len(c.clients) > 0 {
		return c.clients
	}
	return usual
}

// measureSubjects writes the table of each subject as soon as it has it, and that of the goals at the end. A subject that fails does not stop the others.
func measureSubjects(ctx context.Context, chosen []subject, c choices, report io.Writer) (err error) {
	for _, s := range chosen {
		if s.programs != nil {
			err = errors.Join(err, s.programs(c))
		}
	}
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "mtm-bench-")
	if err != nil {
		return err
	}
	l := &lab{choices: c, dir: dir, report: report, started: time.Now()}
	defer func() { err = errors.Join(err, l.stopShared(ctx), os.RemoveAll(dir)) }()
	if err := os.Chmod(dir, 0o755); err != nil { // the user postgres must enter it
		return err
	}
	if err := l.introduce(ctx); err != nil {
		return err
	}
	return l.measureAll(ctx, chosen)
}

func (l *lab) measureAll(ctx context.Context, chosen []subject) error {
	var goals []goal
	var failed []string
	note := func(what string, err error) {
		if err != nil {
			l.progress(fmt.Sprintf("%s: %v", what, err))
			failed = append(failed, what)
		}
	}
	const shared = "the check of the shared cluster"
	for _, s := range chosen {
		if s.ownClusters {
			note(shared, l.stopShared(ctx))
		}
		reached, err := s.measure(l, ctx)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		goals = append(goals, reached...)
		if err != nil {
			note(s.name, errors.Join(err, l.stopShared(ctx)))
		}
	}
	note(shared, l.stopShared(ctx))
	l.print(goalTable(goals))
	if len(failed) > 0 {
		l.print("\n**Not to be relied on: " + strings.Join(failed, ", ") + " failed.**\n")
		return fmt.Errorf("%s failed; see above", strings.Join(failed, ", "))
	}
	if l.check && slices.ContainsFunc(goals, func(g goal) bool { return !g.met() }) {
		return errors.New("a required value was missed")
	}
	return l.reportErr
}
