// Testqueue selects and runs the jobs of scripts/test.sh. The file tiers.go says which jobs a target has, and docs/contributing/testing.md explains
// the tiers. Its working directory must be the top of the repository.
//
//	testqueue run -target TARGET -dir DIRECTORY [flags]   runs the jobs of a target of make
//	testqueue verdict DIRECTORY...                        checks what those runs have selected; each directory is named after its target
//	testqueue list                                        prints each job, with its tier and class
//
// A run starts another job whenever a processor has time to spare. A job's command finds in $events the file for the output of
// go test -json. In the directory, the output of each job is STEP/NAME.log. The file jobs has a line for each job, and the file steps one
// for each step: name, outcome, seconds, and seconds of processor time. The exit code is 1 if a job failed.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"
)

func main() {
	if len(os.Args) == 3 && os.Args[1] == superviseArgument {
		os.Exit(supervise(os.Args[2]))
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	err := command(ctx, os.Args[1:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "testqueue:", err)
		os.Exit(1)
	}
}

var errUsage = errors.New("usage: testqueue run -target TARGET -dir DIRECTORY [flags] | verdict DIRECTORY... | list (see go doc)")

func command(ctx context.Context, args []string) error {
	if len(args) == 0 {
		return errUsage
	}
	tests, err := declaredTests(os.DirFS("."))
	if err != nil {
		return err
	}
	jobs := catalog(tests)
	switch args[0] {
	case "run":
		o, err := parseOptions(args[1:])
		if err != nil {
			return err
		}
		return o.run(ctx, jobs)
	case "verdict":
		return verdict(os.Stdout, tests, jobs, args[1:])
	case "list":
		for _, j := range jobs {
			fmt.Printf("%-8s %-10s %s\n", j.tier, j.class, j)
		}
		return nil
	}
	return errUsage
}

// noJob is the value of -affected after a change that no job can notice.
const noJob = "none"

// options are the flags of a run.
type options struct {
	target      target
	dir, record string
	steps       []string
	most        int
	began       time.Time // when the budget began
	budget      time.Duration
	since       string
	variant     string
	affected    []string
}

func parseOptions(args []string) (o options, err error) {
	flags := flag.NewFlagSet("run", flag.ContinueOnError)
	name := flags.String("target", "", "the target of make")
	steps := flags.String("steps", "", "run only these steps or jobs, with spaces between their `names`")
	began := flags.Int64("began", time.Now().Unix(), "when the budget of test-ci began, in `seconds` since 1970")
	flags.DurationVar(&o.budget, "budget", 45*time.Minute-grace, "the time of test-ci")
	flags.StringVar(&o.since, "since", "", "test-ci takes what has changed since this `commit`, instead of asking the record")
	flags.StringVar(&o.variant, "variant", "", "test-release resumes a run only if the files and this `text`, such as a seed, are the same")
	affected := flags.String("affected", "", "test-release resumes although files have changed, and repeats the steps or jobs with these `names`, or "+noJob)
	flags.StringVar(&o.dir, "dir", "", "the `directory` for output and results")
	flags.StringVar(&o.record, "record", "", "a `file` that remembers when each job passed, and how long it took")
	flags.IntVar(&o.most, "jobs", 0, "the most jobs at once, beside those in the background; 0: as many as suit the machine and the target")
	if err := flags.Parse(args); err != nil {
		return o, err
	}
	o.target, o.steps, o.began = target(*name), strings.Fields(*steps), time.Unix(*began, 0)
	o.affected = strings.Fields(*affected)
	o.most = cmp.Or(o.most, o.target.mostJobs(runtime.NumCPU()))
	if targets[o.target] == nil || o.dir == "" || o.most < 1 {
		return o, errors.New("a run needs a known -target, -dir, and -jobs of at least 0 (see go doc)")
	}
	return o, nil
}

// run keeps the record and the results up to date after each job, so that a run that is killed loses only the jobs in progress.
func (o options) run(ctx context.Context, all []job) error {
	jobs, err := onlySteps(o.target.of(all), o.steps)
	if err != nil {
		return err
	}
	// Only CI needs git. Without a tree, the other targets resume nothing, and leave a record that names no tree.
	repo, repoErr := openRepository(ctx, ".")
	record := loadRecord(o.record)
	identity := ""
	if o.target == targetRelease && repoErr == nil {
		identity = string(repo.tree) + " " + o.variant
	}
	var stale []job
	if len(o.affected) > 0 && !slices.Equal(o.affected, []string{noJob}) {
		if stale, err = onlySteps(o.target.of(all), o.affected); err != nil {
			return err
		}
	}
	log, err := openResults(o.dir, identity, len(o.affected) > 0, stale)
	if err != nil {
		return err
	}
	if o.target != targetCI {
		jobs = longestFirst(log.unfinished(jobs), record)
	} else if repoErr != nil {
		return repoErr
	} else if jobs, err = o.selectForCI(ctx, repo, jobs, record); err != nil {
		return err
	}
	fmt.Printf("=== %d jobs\n", len(jobs))
	for _, j := range jobs {
		if j.required {
			fmt.Println("required:", j)
		}
	}

	var meter idleMeter
	q := queue{
		fewest: min(runtime.NumCPU(), o.most), most: o.most, spare: meter.spare,
		run: func(ctx context.Context, j job) result { return j.run(ctx, o.dir) },
	}
	q.drain(ctx, jobs, func(r result) {
		fmt.Print(r.report(o.dir))
		err = errors.Join(err, log.add(r))
		if ctx.Err() != nil && r.outcome == stopped { // the user has interrupted the job
			return
		}
		record.note(r, repo.tree)
		if err := record.save(o.record); err != nil {
			fmt.Fprintln(os.Stderr, "testqueue: the next run will not know of this job:", err)
		}
	})
	if o.target == targetCI && len(o.steps) == 0 && ctx.Err() == nil {
		record[lastCI] = entry{Tree: repo.tree}
		err = errors.Join(err, record.save(o.record))
	}
	return errors.Join(err, log.close(), context.Cause(ctx))
}

func (o options) selectForCI(ctx context.Context, repo repository, jobs []job, rec record) ([]job, error) {
	history, err := repo.history(ctx, o.since)
	if err != nil {
		return nil, err
	}
	return selection{record: rec, commit: history.head, changesSince: history.changesSince, began: o.began, budget: o.budget}.order(jobs)
}
