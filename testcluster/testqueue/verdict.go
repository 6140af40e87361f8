package main

import (
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"mtm/testcluster/internal/testevents"
)

// CI keeps only the end of the output, so the verdict is short.
const (
	complaintsShown = 20
	lineWidth       = 160
)

// verdict checks that every test belongs to a tier, and that the runs in the directories have run each test of the jobs that they
// selected. A skipped test or subtest has not run, unless another job has run it, or its job only repeats another.
func verdict(out io.Writer, tests []test, jobs []job, dirs []string) error {
	v := tally{skipped: map[testevents.Name]string{}, ran: map[testevents.Name]bool{}, outcomes: map[testevents.Action]int{}}
	for _, name := range withoutTier(tests, jobs) {
		v.complain("%s: belongs to no tier", name)
	}
	for _, dir := range dirs {
		if err := v.addRun(dir, jobs); err != nil {
			return err
		}
	}
	maps.DeleteFunc(v.skipped, func(name testevents.Name, _ string) bool { return v.ran[name] })
	for name, reason := range v.skipped {
		v.complain("%s: skipped: %s", name, reason)
	}
	_, err := fmt.Fprintf(out, "%d passed, %d failed\n", v.outcomes[testevents.Passed], v.outcomes[testevents.Failed])
	if len(v.complaints) == 0 {
		return err
	}
	slices.Sort(v.complaints)
	return fmt.Errorf("%d tests or jobs did not run:\n%s", len(v.complaints), strings.Join(v.complaints[:min(len(v.complaints), complaintsShown)], "\n"))
}

// withoutTier returns the tests that CI would never run, except for those of programsPackage that a release runs.
func withoutTier(tests []test, jobs []job) (lost []testevents.Name) {
	covered := map[testevents.Name]bool{}
	for _, j := range jobs {
		for _, name := range j.tests {
			covered[name] = covered[name] || !j.repeat && (j.tier != release || dirOf(name.Package) == programsPackage)
		}
	}
	for _, t := range tests {
		if !covered[t.Name] {
			lost = append(lost, t.Name)
		}
	}
	return lost
}

type tally struct {
	complaints []string
	skipped    map[testevents.Name]string // with the reason
	ran        map[testevents.Name]bool
	outcomes   map[testevents.Action]int // of tests without their subtests
}

func (v *tally) complain(format string, args ...any) {
	v.complaints = append(v.complaints, fmt.Sprintf("%.*s", lineWidth, fmt.Sprintf(format, args...)))
}

func (v *tally) addRun(dir string, all []job) error {
	t := target(filepath.Base(dir))
	if targets[t] == nil {
		return fmt.Errorf("directory %s is not named after a target", dir)
	}
	lines, err := readLines(filepath.Join(dir, "jobs"))
	if err != nil {
		return err
	}
	for _, j := range t.of(all) {
		switch i := slices.IndexFunc(lines, func(l line) bool { return l.name == j.String() }); {
		case i >= 0 && lines[i].outcome.ran():
			if err := v.addJob(dir, j); err != nil {
				return err
			}
		case i < 0 || t != targetCI:
			v.complain("%s: make %s did not run this job", j, t)
		}
	}
	return nil
}

func (v *tally) addJob(dir string, j job) error {
	results, err := j.events(dir)
	if err != nil {
		return err
	}
	started := map[testevents.Name]bool{}
	for _, r := range results {
		switch started[r.Name] = true; {
		case r.Outcome != testevents.Skipped:
			v.ran[r.Name] = true
			if !strings.Contains(r.Test, "/") {
				v.outcomes[r.Outcome]++
			}
		case !j.repeat:
			v.skipped[r.Name] = strings.TrimSpace(strings.Join(r.Output[max(0, len(r.Output)-1):], ""))
		}
	}
	for _, name := range j.tests {
		if !started[name] {
			v.complain("%s: job %s did not start it", name, j)
		}
	}
	return nil
}
