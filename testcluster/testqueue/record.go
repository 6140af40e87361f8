package main

import (
	"encoding/json"
	"math"
	"os"
	"path/filepath"
	"time"

	"mtm/internal/process/durable"
)

// record is what this machine remembers of each job, by the job's name.
type record map[string]entry

// lastCI is the key of an entry that has only the tree of CI's last run. By then, each test that had changed had passed or was owed.
const lastCI = string(targetCI)

type entry struct {
	Passed  time.Time `json:"passed,omitzero"`    // when the job last passed
	Tree    treeID    `json:"tree,omitempty"`     // on which it did
	Seconds float64   `json:"seconds"`            // that it took then
	Owed    bool      `json:"owed,omitempty"`     // since then it has failed, skipped a test or been stopped, or was required and left out
	LeftOut int       `json:"left_out,omitempty"` // of so many runs since then
}

// loadRecord returns an empty record if the file is missing or damaged, as on a new machine.
func loadRecord(path string) record {
	var r record
	if text, err := os.ReadFile(path); err != nil || json.Unmarshal(text, &r) != nil || r == nil {
		return record{}
	}
	return r
}

func (rec record) note(r result, tree treeID) {
	e := rec[r.String()]
	switch {
	case r.outcome == passed:
		e = entry{Passed: r.ended, Tree: tree, Seconds: math.Round(r.seconds())}
	case r.outcome == leftOut && !r.required:
		e.LeftOut++
	default:
		e.Owed = true
	}
	rec[r.String()] = e
}

// length is how long the job took when it last passed, or else the catalog's guess.
func (rec record) length(j job) (_ time.Duration, known bool) {
	if e := rec[j.String()]; !e.Passed.IsZero() {
		return time.Duration(e.Seconds) * time.Second, true
	}
	return j.guess, false
}

func (rec record) save(path string) error {
	if path == "" {
		return nil
	}
	text, err := json.MarshalIndent(rec, "", "\t")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return durable.Replace(path, text)
}
