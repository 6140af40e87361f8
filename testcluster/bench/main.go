package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// plan says what is measured.
type plan struct {
	against   string // a commit; empty: none
	systems   []string
	workloads []workload
	clients   []int
	seconds   int
	rounds    int
	scale     int
	settings  []string
	mtmdSet   []string
	check     bool
}

// list is a flag that may be repeated.
type list []string

func (l *list) String() string     { return strings.Join(*l, " ") }
func (l *list) Set(s string) error { *l = append(*l, s); return nil }

func main() {
	_ = os.Setenv("PGSSLMODE", "disable") // the gateway offers TLS, and the servers that it is compared with do not
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:])
	stop()
	if errors.Is(err, flag.ErrHelp) {
		os.Exit(2)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	fs := flag.NewFlagSet("bench", flag.ContinueOnError)
	subjectList := fs.String("subjects", "", "what to measure: any of "+strings.Join(subjectNames(), ",")+"; "+explainRequired()+"; "+pgbenchSubject+
		" is the comparison with stock PostgreSQL (default "+requiredSubjects+", but "+pgbenchSubject+" with -"+strings.Join(pgbenchFlags, ", -")+")")
	spread := fs.Bool("spread", false, "sysbench: clients on all three nodes of each system, not on one")
	alone := fs.Bool("alone", false, "leave out the systems that the subjects compare mtm with")
	rows := fs.Int("rows", 0, "rows of a large transaction (default 1000000 for bulk, 500000 for growth); restore has a table for each 1000")
	tableRows := fs.Int("table-rows", 100000, "rows of sysbench's table")
	elections := fs.Bool("allow-elections", false, "do not fail if a node was excluded for a while, though the figures then mean little")
	quick := fs.Bool("quick", false, "shorter runs, and less data")
	systems := fs.String("systems", strings.Join(systemNames, ","), "which systems; there are also "+bare2pc+" and "+bareRelay+", the least that any such system costs")
	workloads := fs.String("workloads", "", "which workloads (default all): "+strings.Join(workloadNames(), ","))
	clients := fs.String("clients", "", "numbers of clients (default by subject; 1,4,16,64 for pgbench)")
	seconds := fs.Int("seconds", 0, "length of one run (default 2 to 20, by subject)")
	rounds := fs.Int("rounds", 0, "runs of each system per cell (default 3; 2 for pgbench)")
	scale := fs.Int("scale", 10, "pgbench's scale: 100,000 accounts each")
	out := fs.String("o", "", "write the report to this file too")
	page := fs.String("page", "", "fill in the tables of this page, if no subject fails")
	check := fs.Bool("check", false, "exit 1 if a required value is missed, or the nodes differ")
	against := fs.String("against", "", "hash of a commit whose mtmd alternates with this tree's, in pgbench and in the subjects that compare with a release (default: that release)")
	var settings, mtmdSet list
	fs.Var(&settings, "set", "key=value for every PostgreSQL; repeated")
	fs.Var(&mtmdSet, "mtmd-set", "key=value for mtmd; repeated")
	if err := fs.Parse(args); err != nil {
		return err
	}
	chosen, err := subjectsOf(fs, *subjectList)
	if err != nil {
		return err
	}
	if *rows != 0 && *rows < growthFactor {
		return fmt.Errorf("rows %d: must be at least %d", *rows, growthFactor)
	}
	if *tableRows < 1 {
		return fmt.Errorf("table-rows %d: must be at least 1", *tableRows)
	}
	p := plan{scale: *scale, seconds: 5, rounds: 2, clients: []int{1, 4, 16, 64}, settings: settings, mtmdSet: mtmdSet, check: *check, against: *against}
	if *quick {
		p.seconds, p.rounds, p.clients, p.scale = 2, 2, []int{1, 4, 16}, min(*scale, 5)
	}
	if *seconds > 0 {
		p.seconds = *seconds
	}
	if *rounds > 0 {
		p.rounds = *rounds
	}
	if p.workloads, err = chooseWorkloads(*workloads); err != nil {
		return err
	}
	if p.systems, err = chooseSystems(*systems); err != nil {
		return err
	}
	if p.against != "" {
		p.systems = withCounterparts(p.systems)
	}
	if p.clients, err = chooseClients(*clients, p.clients); err != nil {
		return err
	}
	report := io.Writer(os.Stdout)
	if *out != "" {
		f, err := os.Create(*out)
		if err != nil {
			return err
		}
		defer f.Close()
		report = io.MultiWriter(os.Stdout, f)
	}
	if chosen == nil {
		return measure(ctx, p, report)
	}
	c := choices{rounds: 3, seconds: *seconds, rows: *rows, tableRows: *tableRows, scale: p.scale, quick: *quick, spread: *spread, alone: *alone,
		elections: *elections, check: *check, against: *against, settings: settings, mtmdSet: mtmdSet}
	if *rounds > 0 {
		c.rounds = *rounds
	}
	if *clients != "" {
		c.clients = p.clients
	}
	if *page != "" {
		return measureForPage(ctx, *page, chosen, c, report)
	}
	return measureSubjects(ctx, chosen, c, report)
}

// measure runs the whole plan and writes the report.
func measure(ctx context.Context, p plan, report io.Writer) (err error) {
	dir, err := os.MkdirTemp("", "mtm-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if err := os.Chmod(dir, 0o755); err != nil {
		return err
	}
	start := time.Now()
	b := &bench{plan: p, dir: dir, log: func(format string, args ...any) {
		fmt.Fprintf(os.Stderr, "[%4.0f s] "+format+"\n", append([]any{time.Since(start).Seconds()}, args...)...)
	}}
	defer func() { err = errors.Join(err, b.stop()) }()
	if err := b.start(ctx); err != nil {
		return err
	}
	cells, err := b.run(ctx)
	if err != nil {
		return err
	}
	equal := b.compare(ctx)
	writeReport(report, machine(dir), p, cells, equal, time.Since(start))
	if p.check && equal != nil {
		return errors.New("the nodes differ")
	}
	return writeComparison(report, p.against, cells)
}

func chooseSystems(text string) ([]string, error) {
	var chosen []string
	for name := range strings.SplitSeq(text, ",") {
		found := false
		for _, known := range append([]string{bare2pc, bareRelay}, systemNames...) {
			found = found || known == name
		}
		if !found {
			return nil, fmt.Errorf("system %q: there are %s, %s, %s", name, strings.Join(systemNames, ", "), bare2pc, bareRelay)
		}
		chosen = append(chosen, name)
	}
	return chosen, nil
}

func chooseClients(text string, def []int) ([]int, error) {
	if text == "" {
		return def, nil
	}
	var chosen []int
	for word := range strings.SplitSeq(text, ",") {
		n, err := strconv.Atoi(word)
		if err != nil || n < 1 || n > 200 {
			return nil, fmt.Errorf("clients %q: must be numbers from 1 to 200", text)
		}
		chosen = append(chosen, n)
	}
	return chosen, nil
}
