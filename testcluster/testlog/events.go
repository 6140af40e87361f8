package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// action is the kind of an event of go test -json; see go doc test2json.
type action string

const (
	passed      action = "pass"
	failed      action = "fail"
	skipped     action = "skip"
	printed     action = "output"
	buildOutput action = "build-output"
)

// name identifies a test, or a package if Test is empty.
type name struct {
	Package string
	Test    string
}

func (n name) String() string {
	return strings.TrimSpace(strings.TrimPrefix(n.Package, module+"/") + " " + n.Test)
}

type event struct {
	name
	Action  action
	Elapsed float64 // seconds
	Output  string
}

// result is the end of a test or a package.
type result struct {
	name
	step    string // the name of the directory that it was read from
	outcome action
	seconds float64
	output  []string
}

// read calls ended for each test and package, and text for all else, such as the compiler's errors. A test that has not ended when its
// package or the input does, as after a panic or a timeout, has failed.
func read(in io.Reader, ended func(result), text func(string)) error {
	var open []result
	end := func(match func(name) bool, outcome action, seconds float64) {
		open = slices.DeleteFunc(open, func(r result) bool {
			if !match(r.name) {
				return false
			}
			r.outcome, r.seconds = outcome, seconds
			ended(r)
			return true
		})
	}
	lines := bufio.NewReader(in)
	for {
		line, err := lines.ReadBytes('\n')
		var e event
		switch {
		case json.Unmarshal(line, &e) != nil:
			text(string(line))
		case e.Action == buildOutput:
			text(e.Output)
		case e.Package != "":
			i := slices.IndexFunc(open, func(r result) bool { return r.name == e.name })
			if i < 0 {
				i, open = len(open), append(open, result{name: e.name})
			}
			switch e.Action {
			case printed:
				if !isFraming(e.Output) {
					open[i].output = append(open[i].output, e.Output)
				}
			case passed, failed, skipped:
				if e.Test == "" && e.Action == failed {
					end(func(n name) bool { return n.Package == e.Package && n.Test != "" }, failed, 0)
				}
				end(func(n name) bool { return n == e.name }, e.Action, e.Elapsed)
			}
		}
		if err != nil {
			end(func(name) bool { return true }, failed, 0)
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		}
	}
}

// isFraming reports whether a line only repeats what an event says.
func isFraming(line string) bool {
	line = strings.TrimLeft(line, " ")
	return slices.ContainsFunc([]string{"=== RUN", "=== PAUSE", "=== CONT", "=== NAME", "--- PASS", "--- FAIL", "--- SKIP"},
		func(prefix string) bool { return strings.HasPrefix(line, prefix) })
}

func readFiles(paths []string) (results []result, err error) {
	for _, path := range paths {
		f, err := os.Open(path)
		if err != nil {
			return nil, err
		}
		err = read(f, func(r result) {
			r.step = filepath.Base(filepath.Dir(path))
			results = append(results, r)
		}, func(string) {})
		if err := errors.Join(err, f.Close()); err != nil {
			return nil, err
		}
	}
	return results, nil
}
