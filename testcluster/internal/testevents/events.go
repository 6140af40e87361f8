// Package testevents reads the output of go test -json.
package testevents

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

// Module is the path of the module whose tests these are.
const Module = "mtm"

// Action is the kind of an event of go test -json; see go doc test2json.
type Action string

// The first three actions end a test or a package.
const (
	Passed      Action = "pass"
	Failed      Action = "fail"
	Skipped     Action = "skip"
	printed     Action = "output"
	buildOutput Action = "build-output"
)

// Name identifies a test, or a package if Test is empty.
type Name struct {
	Package string
	Test    string
}

func (n Name) String() string {
	return strings.TrimSpace(strings.TrimPrefix(n.Package, Module+"/") + " " + n.Test)
}

type event struct {
	Name
	Action  Action
	Elapsed float64 // seconds
	Output  string
}

// Result is the end of a test or a package.
type Result struct {
	Name
	Step    string // the name of the directory that it was read from
	Outcome Action
	Seconds float64
	Output  []string
	CutOff  bool // the input ended before the test did
}

// Read calls ended for each test and package, and text for all else, such as the compiler's errors. A test that has not ended when its
// package or the input does, as after a panic or a timeout, has failed.
func Read(in io.Reader, ended func(Result), text func(string)) error {
	var open []Result
	end := func(match func(Name) bool, outcome Action, seconds float64) {
		open = slices.DeleteFunc(open, func(r Result) bool {
			if !match(r.Name) {
				return false
			}
			r.Outcome, r.Seconds = outcome, seconds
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
			i := slices.IndexFunc(open, func(r Result) bool { return r.Name == e.Name })
			if i < 0 {
				i, open = len(open), append(open, Result{Name: e.Name})
			}
			switch e.Action {
			case printed:
				if !isFraming(e.Output) {
					open[i].Output = append(open[i].Output, e.Output)
				}
			case Passed, Failed, Skipped:
				if e.Test == "" && e.Action == Failed {
					end(func(n Name) bool { return n.Package == e.Package && n.Test != "" }, Failed, 0)
				}
				end(func(n Name) bool { return n == e.Name }, e.Action, e.Elapsed)
			}
		}
		if err != nil {
			for i := range open {
				open[i].CutOff = true
			}
			end(func(Name) bool { return true }, Failed, 0)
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

// ReadFiles returns the results in all files.
func ReadFiles(paths []string) (results []Result, err error) {
	for _, path := range paths {
		f, err := os.Open(path)
		if err != nil {
			return nil, err
		}
		err = Read(f, func(r Result) {
			r.Step = filepath.Base(filepath.Dir(path))
			results = append(results, r)
		}, func(string) {})
		if err := errors.Join(err, f.Close()); err != nil {
			return nil, err
		}
	}
	return results, nil
}
