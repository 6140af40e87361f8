package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"mtm/internal/process/durable"
)

// outcome is how a job ended.
type outcome string

const (
	passed  outcome = "ok"
	failed  outcome = "FAILED"
	skipped outcome = "skipped"  // it passed, but skipped a test that no other job is sure to run
	stopped outcome = "stopped"  // it overran its deadline, or the run was interrupted
	leftOut outcome = "left-out" // it would not have ended by its deadline
)

// ran reports whether the job has run to its end.
func (o outcome) ran() bool { return o != stopped && o != leftOut }

// result is how a job went.
type result struct {
	job
	outcome      outcome
	err          error
	began, ended time.Time
	processor    time.Duration
}

func (r result) seconds() float64 { return r.ended.Sub(r.began).Seconds() }

// fails reports whether the result fails the run.
func (r result) fails() bool { return r.outcome == failed || r.required && !r.outcome.ran() }

// report is a line about the job, and its output if it failed. The summary lists the jobs that were left out.
func (r result) report(dir string) string {
	text := fmt.Sprintf("%-7s %5.0f s %5.0f s of processor time  %s\n", r.outcome, r.seconds(), r.processor.Seconds(), r.job)
	switch {
	case r.outcome == failed:
		output, err := os.ReadFile(r.path(dir, ".log"))
		return fmt.Sprintf("%s%s%v\n", text, output, errors.Join(r.err, err))
	case r.fails():
		return text + "This job must run, and there is no time for it. Run make test-ci on this machine until the job has passed.\n"
	case r.outcome == leftOut:
		return ""
	}
	return text
}

// line is a line of the file jobs or steps.
type line struct {
	name               string
	outcome            outcome
	seconds, processor float64
}

func readLines(path string) (lines []line, err error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	for one := range strings.Lines(string(text)) {
		var l line
		if _, err := fmt.Sscan(one, &l.name, &l.outcome, &l.seconds, &l.processor); err != nil {
			return nil, fmt.Errorf("%s, line %d: %w", path, len(lines)+1, err)
		}
		lines = append(lines, l)
	}
	return lines, nil
}

func writeLines(path string, lines []line) error {
	var text []byte
	for _, l := range lines {
		text = fmt.Appendf(text, "%s %s %.0f %.0f\n", l.name, l.outcome, l.seconds, l.processor)
	}
	return durable.Replace(path, text)
}

// results keeps the files jobs and steps of a run's directory.
type results struct {
	dir  string
	jobs []line   // with those of an earlier run that this one resumes
	own  []result // of this run
}

// openResults keeps the jobs that have passed in a run with the same identity, or with any if force is set, except the stale ones. A run with an
// empty identity resumes nothing.
func openResults(dir, identity string, force bool, stale []job) (*results, error) {
	log := &results{dir: dir}
	if earlier, _ := os.ReadFile(filepath.Join(dir, "identity")); identity != "" && (string(earlier) == identity || force && len(earlier) > 0) { // none: a first run
		lines, err := readLines(filepath.Join(dir, "jobs"))
		if err != nil {
			return nil, err
		}
		log.jobs = slices.DeleteFunc(lines, func(l line) bool {
			return l.outcome != passed || slices.ContainsFunc(stale, func(j job) bool { return j.String() == l.name })
		})
		fmt.Printf("=== %d jobs have already passed\n", len(log.jobs))
	}
	if err := writeLines(filepath.Join(dir, "jobs"), log.jobs); err != nil {
		return nil, err
	}
	return log, durable.Replace(filepath.Join(dir, "identity"), []byte(identity))
}

func (log *results) unfinished(jobs []job) []job {
	return slices.DeleteFunc(jobs, func(j job) bool {
		return slices.ContainsFunc(log.jobs, func(l line) bool { return l.name == j.String() })
	})
}

func (log *results) add(r result) error {
	log.own = append(log.own, r)
	log.jobs = append(log.jobs, line{r.String(), r.outcome, r.seconds(), r.processor.Seconds()})
	return writeLines(filepath.Join(log.dir, "jobs"), log.jobs)
}

// close adds the steps to those that scripts/test.sh has run itself. It returns an error if a job has failed.
func (log *results) close() (err error) {
	path := filepath.Join(log.dir, "steps")
	steps, err := readLines(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	err = writeLines(path, append(steps, bySteps(log.own)...))
	if bad := slices.DeleteFunc(slices.Clone(log.own), func(r result) bool { return !r.fails() }); len(bad) > 0 {
		return errors.Join(err, fmt.Errorf("%d of %d jobs failed", len(bad), len(log.own)))
	}
	return err
}

// bySteps joins the results of each step into one line, from the start of its first job to the end of its last.
func bySteps(all []result) (steps []line) {
	began := map[string]time.Time{}
	for _, r := range all {
		if first, ok := began[r.step]; r.outcome != leftOut && (!ok || r.began.Before(first)) {
			began[r.step] = r.began
		}
	}
	for _, r := range all {
		if r.outcome == leftOut && !r.required {
			continue
		}
		i := slices.IndexFunc(steps, func(s line) bool { return s.name == r.step })
		if i < 0 {
			i, steps = len(steps), append(steps, line{name: r.step, outcome: passed})
		}
		s := &steps[i]
		s.seconds, s.processor = max(s.seconds, r.ended.Sub(began[r.step]).Seconds()), s.processor+r.processor.Seconds()
		if r.fails() {
			s.outcome = failed
		}
	}
	return steps
}
