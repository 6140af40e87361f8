// Testqueue runs the jobs of scripts/test.sh in one queue, the longest first, and starts another whenever a processor has time to spare.
//
//	testqueue -dir DIRECTORY [-times FILE] [-jobs N] <JOBS
//
// Each line of its input is a job: step, class, name and a command for bash, with tabs between them. The classes are "alone", "shared"
// and "background". A command finds in $events the file for the output of go test -json.
//
// In the directory it writes the output of each job to STEP/NAME.log, and adds a line for each job to the file jobs, and one for each step
// to the file steps: name, "ok" or "FAILED", seconds, and seconds of processor time. The exit code is 1 if a job failed.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"syscall"
)

func main() {
	if len(os.Args) == 3 && os.Args[1] == superviseArgument {
		os.Exit(supervise(os.Args[2]))
	}
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "testqueue:", err)
		os.Exit(1)
	}
}

func run() error {
	dir := flag.String("dir", "", "the `directory` for output and results")
	timesFile := flag.String("times", "", "a `file` that remembers how long each job took")
	most := flag.Int("jobs", 2*runtime.NumCPU()+1, "the most jobs at once, beside those in the background")
	flag.Parse()
	if *dir == "" || *most < 1 {
		return errors.New("it needs -dir, and -jobs of at least 1 (see go doc)")
	}
	jobs, err := readJobs(os.Stdin)
	if err != nil {
		return err
	}
	times := loadTimes(*timesFile)
	times.order(jobs)

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	var meter idleMeter
	q := queue{
		fewest: min(runtime.NumCPU(), *most), most: *most, spare: meter.spare,
		run: func(ctx context.Context, j job) result { return j.run(ctx, *dir) },
	}
	results := q.drain(ctx, jobs, func(r result) { fmt.Print(r.report(*dir)) })
	if err := errors.Join(writeResults(*dir, results), context.Cause(ctx)); err != nil {
		return err
	}
	if err := times.save(*timesFile, results); err != nil {
		fmt.Fprintln(os.Stderr, "testqueue: the next run cannot start the longest jobs first:", err)
	}
	if failures(results) > 0 {
		return fmt.Errorf("%d of %d jobs failed", failures(results), len(results))
	}
	return nil
}
