package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"mtm/internal/durable"
)

// result is how a job went.
type result struct {
	job
	err          error
	began, ended time.Time
	processor    time.Duration
}

func (r result) verdict() string {
	if r.err != nil {
		return "FAILED"
	}
	return "ok"
}

func (r result) seconds() float64 { return r.ended.Sub(r.began).Seconds() }

// report is a line about the job, and its output if it failed.
func (r result) report(dir string) string {
	text := fmt.Sprintf("%-6s %5.0f s %5.0f s of processor time  %s\n", r.verdict(), r.seconds(), r.processor.Seconds(), r.job)
	if r.err == nil {
		return text
	}
	output, err := os.ReadFile(r.path(dir, ".log"))
	return fmt.Sprintf("%s%s%v\n", text, output, errors.Join(r.err, err))
}

func failures(results []result) (n int) {
	for _, r := range results {
		if r.err != nil {
			n++
		}
	}
	return n
}

// bySteps joins the results of each step into one, from the start of its first job to the end of its last.
func bySteps(results []result) (steps []result) {
	for _, r := range results {
		i := slices.IndexFunc(steps, func(s result) bool { return s.step == r.step })
		if i < 0 {
			steps = append(steps, r)
			continue
		}
		s := &steps[i]
		s.err, s.processor = errors.Join(s.err, r.err), s.processor+r.processor
		s.began = slices.MinFunc([]time.Time{s.began, r.began}, time.Time.Compare)
		s.ended = slices.MaxFunc([]time.Time{s.ended, r.ended}, time.Time.Compare)
	}
	return steps
}

func writeResults(dir string, results []result) error {
	return errors.Join(
		appendResults(filepath.Join(dir, "jobs"), results, job.String),
		appendResults(filepath.Join(dir, "steps"), bySteps(results), func(j job) string { return j.step }))
}

func appendResults(path string, results []result, name func(job) string) error {
	var lines strings.Builder
	for _, r := range results {
		fmt.Fprintf(&lines, "%s %s %.0f %.0f\n", name(r.job), r.verdict(), r.seconds(), r.processor.Seconds())
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	_, err = f.WriteString(lines.String())
	return errors.Join(err, f.Close())
}

// times are the seconds that jobs took when they last passed, by their names.
type times map[string]float64

// loadTimes gives none if the file is missing or damaged: they only decide the order.
func loadTimes(path string) times {
	var t times
	if text, err := os.ReadFile(path); err != nil || json.Unmarshal(text, &t) != nil || t == nil {
		return times{}
	}
	return t
}

func (t times) save(path string, results []result) error {
	if path == "" {
		return nil
	}
	for _, r := range results {
		if r.err == nil {
			t[r.String()] = math.Round(r.seconds())
		}
	}
	text, err := json.Marshal(t)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return durable.Replace(path, text)
}

// order puts background jobs first, and then those that run alone, whose idle time the former fill. The others follow, the longest
// first, so that none runs by itself at the end. One that has never run counts as the longest.
func (t times) order(jobs []job) {
	classes := []class{background, alone, shared}
	length := func(j job) float64 {
		if seconds, known := t[j.String()]; known {
			return seconds
		}
		return math.Inf(1)
	}
	slices.SortStableFunc(jobs, func(a, b job) int {
		return cmp.Or(cmp.Compare(slices.Index(classes, a.class), slices.Index(classes, b.class)), cmp.Compare(length(b), length(a)))
	})
}
