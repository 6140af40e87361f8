package main

import (
	"cmp"
	"hash/fnv"
	"slices"
	"strings"
	"time"
)

const (
	// grace is how long a job may overrun its deadline before it is stopped.
	grace = 3 * time.Minute
	// requiredLimit is the time for required jobs, which may exceed the budget. With grace, it is well below CI's limit of 90 minutes.
	requiredLimit = 80 * time.Minute
	// longestEstimate lets a job start that has become too long for any budget. If it is then stopped, the next run requires it.
	longestEstimate = 20 * time.Minute
	// hungAfter is the least time after which a stopped job counts as failed. It must also have taken three times its estimate.
	hungAfter = 15 * time.Minute
	// overdue is the number of runs that may leave a job out before it counts as named. Broad changes name enough jobs to fill every run.
	overdue = 4
)

// urgency is the reason to run a job. The most urgent jobs start first.
type urgency int

const (
	required urgency = iota // the job's test is new or has changed, or the job did not pass when it last ran
	named                   // a changed path names the job, a helper of many tests has changed, or the job is overdue
	waiting
)

// selection decides the order of CI's jobs. The queue then starts as many as fit.
type selection struct {
	record       record
	commit       string
	changesSince func(treeID) (changes, error) // the argument is empty on a new machine
	began        time.Time
	budget       time.Duration
}

// order returns the jobs by urgency, and then by how long they have waited since they last passed. Jobs that have never passed are in the
// catalog's order, from a place that the commit chooses, so that new machines do not all run the same jobs.
func (s selection) order(jobs []job) ([]job, error) {
	hash := fnv.New32a()
	hash.Write([]byte(s.commit))
	first := int(hash.Sum32()>>1) % max(1, len(jobs))
	jobs = slices.Concat(jobs[first:], jobs[:first])
	urgencies := map[string]urgency{}
	for i, j := range jobs {
		e := s.record[j.String()]
		c, err := s.changesSince(cmp.Or(e.Tree, s.record[lastCI].Tree))
		if err != nil {
			return nil, err
		}
		u := c.urgencyOf(j)
		if e.Owed {
			u = required
		} else if e.LeftOut >= overdue {
			u = min(u, named)
		}
		urgencies[j.String()] = u
		j.required, j.deadline = u == required, s.began.Add(s.budget)
		if j.required {
			j.deadline = s.began.Add(max(s.budget, requiredLimit))
		}
		length, known := s.record.length(j)
		if known {
			length += length / 2 // a machine's pace drifts, and so does the load beside the job
		}
		j.estimate = min(length, longestEstimate)
		jobs[i] = j
	}
	slices.SortStableFunc(jobs, func(a, b job) int {
		return cmp.Or(cmp.Compare(urgencies[a.String()], urgencies[b.String()]), s.record[a.String()].Passed.Compare(s.record[b.String()].Passed))
	})
	return jobs, nil
}

func (c changes) urgencyOf(j job) urgency {
	u := waiting
	for _, t := range j.tests {
		if changed, ok := c.tests[t]; ok && !j.repeat {
			u = min(u, changed)
		}
	}
	for _, path := range c.paths {
		u = min(u, urgencyByPath(path, j))
	}
	return u
}

// urgencyByPath is what one changed file means for a job.
func urgencyByPath(path string, j job) urgency {
	switch {
	case strings.HasSuffix(path, "_test.go") && j.step != stepVet: // changedTests knows more exactly what such a file changes
		return waiting
	case strings.HasSuffix(path, ".go") && j.step == stepVet:
		return named
	}
	u := waiting
	for _, s := range subjects {
		for _, prefix := range strings.Fields(s.paths) {
			switch {
			case !strings.HasPrefix(path, prefix):
			case !slices.ContainsFunc(strings.Fields(s.jobs), func(part string) bool { return strings.Contains(j.String(), part) }):
			case strings.Contains(prefix, "/testdata/") && !j.repeat: // the data is a part of the test
				return required
			default:
				u = named
			}
		}
	}
	return u
}

// longestFirst is the order of a target without a budget. Background jobs come first, and then those that run alone, whose idle time the
// former fill. The others follow, the longest first, so that none runs by itself at the end.
func longestFirst(jobs []job, rec record) []job {
	classes := []class{background, alone, shared}
	slices.SortStableFunc(jobs, func(a, b job) int {
		lengthA, _ := rec.length(a)
		lengthB, _ := rec.length(b)
		return cmp.Or(cmp.Compare(slices.Index(classes, a.class), slices.Index(classes, b.class)), cmp.Compare(lengthB, lengthA))
	})
	return jobs
}
