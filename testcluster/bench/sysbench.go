package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net/url"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

// sysbenchTable is the same for both systems. Both would leave gaps in generated keys, and an update of a missing row commits nothing.
func (c choices) sysbenchTable() []string {
	return []string{"--tables=1", "--table-size=" + strconv.Itoa(c.tableRows), "--rand-type=uniform", "--auto_inc=off"}
}

var sysbenchTests = []string{"oltp_update_index", "oltp_write_only"}

// sysbenchTargets are shares of Galera's rate, by the number of clients.
var sysbenchTargets = map[int]target{1: {atLeast, 0.35, 0.7}, 16: {atLeast, 0.55, 1}}

func sysbenchPrograms(c choices) error {
	_, err := findProgram("sysbench", "sysbench")
	if c.alone {
		return err
	}
	_, missing := findGalera()
	return errors.Join(err, missing)
}

// sysbenchSystem is a cluster as sysbench sees it.
type sysbenchSystem struct {
	processes
	title  string
	nodes  [][]string                  // the options that lead to each node
	settle func(context.Context) error // waits until all nodes have caught up
}

// sysbench compares mtm with Galera.
func (l *lab) sysbench(ctx context.Context) (goals []goal, err error) {
	ours, err := l.sysbenchOnMtm(ctx)
	if err != nil {
		return nil, err
	}
	systems, versions := []sysbenchSystem{ours}, versionOf(ctx, "sysbench")
	if !l.alone {
		l.progress("starting Galera")
		g, err := startGalera(ctx, filepath.Join(l.dir, "galera"))
		if err != nil {
			return nil, err
		}
		defer g.stop()
		systems, versions = append(systems, sysbenchOnGalera(g)), versions+", "+versionOf(ctx, g.server)
	}
	for _, s := range systems {
		l.progress("filling " + s.title)
		if err := s.fill(ctx, l.sysbenchTable()); err != nil {
			return nil, fmt.Errorf("%s: %w", s.title, err)
		}
	}
	var cells []sysbenchCell
	for _, test := range sysbenchTests {
		for _, clients := range l.clientCounts(1, 16) {
			cells = append(cells, sysbenchCell{test, clients})
		}
	}
	turns, err := alternate(l.rounds, len(systems), func(i, _ int) (samples []sample, err error) {
		if i == 0 {
			return l.sysbenchCells(ctx, systems[i], cells)
		}
		// An idle mtmd exchanges heartbeats and leases. Galera must not lose the processor time that this takes.
		err = l.shared.whileFrozen(ctx, func() (err error) {
			samples, err = l.sysbenchCells(ctx, systems[i], cells)
			return err
		})
		return samples, err
	})
	if err != nil {
		return nil, err
	}
	return l.reportSysbench(versions, systems, cells, turns), nil
}

// sysbenchCell is one test with one number of clients.
type sysbenchCell struct {
	test    string
	clients int
}

func (c sysbenchCell) String() string { return fmt.Sprintf("`%s`, %s", c.test, clientsText(c.clients)) }

// reportSysbench takes samples by system, round and cell.
func (l *lab) reportSysbench(versions string, systems []sysbenchSystem, cells []sysbenchCell, samples [][][]sample) (goals []goal) {
	where := "on one node"
	if l.spread {
		where = "on all three nodes"
	}
	table := section("sysbench", fmt.Sprintf("%s. %d rows, uniform keys, clients %s, runs of %d s. Processor time is per commit, over all nodes.",
		versions, l.tableRows, where, l.turnSeconds(5)), "test | system | "+rateColumns+" | "+cpuColumns, 2)
	for c, cell := range cells {
		var rates []series
		for i, s := range systems {
			turns := column(samples[i], c)
			rates = append(rates, seriesOf(turns, rateOf))
			table += fmt.Sprintf("| %s | %s | %s | %s |\n", cell, s.title, rateCells(turns), cpuCells(turns))
		}
		if !l.alone {
			goals = append(goals, ratioGoal(fmt.Sprintf("sysbench %s %s", cell, where), sysbenchTargets[cell.clients], "tps", rates[0], "Galera", rates[1]))
		}
	}
	l.print(table)
	return goals
}

func (l *lab) sysbenchOnMtm(ctx context.Context) (sysbenchSystem, error) {
	ours, err := l.mtm(ctx)
	if err != nil {
		return sysbenchSystem{}, err
	}
	return sysbenchOn(ours, "")
}

// sysbenchOn is a cluster of mtm whose clients log in as user; empty: as the superuser.
func sysbenchOn(ours *system, user string) (sysbenchSystem, error) {
	s := sysbenchSystem{processes: ours.processes, title: ours.title, settle: ours.settle}
	for _, text := range ours.urls {
		u, err := url.Parse(text)
		if err != nil {
			return sysbenchSystem{}, err
		}
		s.nodes = append(s.nodes, []string{"--db-driver=pgsql", "--pgsql-host=" + u.Hostname(), "--pgsql-port=" + u.Port(),
			"--pgsql-user=" + cmp.Or(user, u.User.Username()), "--pgsql-db=" + strings.TrimPrefix(u.Path, "/")})
	}
	return s, nil
}

func sysbenchOnGalera(g *galera) sysbenchSystem {
	s := sysbenchSystem{processes: g.processes, title: "Galera", settle: g.verify}
	for _, n := range g.nodes {
		s.nodes = append(s.nodes, []string{"--db-driver=mysql", "--mysql-host=" + loopback, "--mysql-port=" + strconv.Itoa(n.port), "--mysql-user=sb", "--mysql-db=sb"})
	}
	return s
}

func (s sysbenchSystem) fill(ctx context.Context, table []string) error {
	if _, err := runProgram(ctx, "sysbench", slices.Concat(s.nodes[0], table, []string{sysbenchTests[0], "prepare"})...); err != nil {
		return err
	}
	return s.settle(ctx)
}

// sysbenchCells measures every cell once, after a turn that does not count, in which workers start and caches fill.
func (l *lab) sysbenchCells(ctx context.Context, s sysbenchSystem, cells []sysbenchCell) (samples []sample, err error) {
	if _, err := l.sysbenchTurn(ctx, s, "oltp_write_only", slices.Max(l.clientCounts(16)), 2); err != nil {
		return nil, err
	}
	for _, cell := range cells {
		one, err := l.sysbenchTurn(ctx, s, cell.test, cell.clients, l.turnSeconds(5))
		if err != nil {
			return nil, err
		}
		l.progress(fmt.Sprintf("%s, %s: %.0f tps", cell, s.title, one.rate))
		samples = append(samples, one)
	}
	return samples, s.settle(ctx)
}

// sysbenchTurn runs one of sysbench's own tests.
func (l *lab) sysbenchTurn(ctx context.Context, s sysbenchSystem, test string, clients, seconds int) (sample, error) {
	nodes := 1
	if l.spread {
		nodes = len(s.nodes)
	}
	return s.run(ctx, nodes, clients, seconds, append(l.sysbenchTable(), test)...)
}

// run runs one sysbench for each of the first nodes. The servers' processor time counts from when the first has connected.
func (s sysbenchSystem) run(ctx context.Context, nodes, clients, seconds int, test ...string) (sum sample, err error) {
	shares := shareOut(clients, nodes)
	parts := make([]sample, len(shares))
	atStart := sync.OnceValues(s.startMeter)
	g, running := errgroup.WithContext(ctx)
	for i, share := range shares {
		g.Go(func() (err error) {
			args := slices.Concat(s.nodes[i], []string{"--threads=" + strconv.Itoa(share), "--time=" + strconv.Itoa(seconds)}, test, []string{"run"})
			parts[i], err = runSysbench(running, args, time.Duration(seconds)*time.Second, func() { _, _ = atStart() })
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return sample{}, fmt.Errorf("%s: %w", s.title, err)
	}
	m, err := atStart()
	if err != nil {
		return sample{}, err
	}
	sum = together(parts)
	sum.cpu, err = m.read()
	return sum, err
}

// shareOut divides clients among nodes, and leaves out the nodes that get none.
func shareOut(clients, nodes int) []int {
	shares := make([]int, min(clients, nodes))
	for i := range clients {
		shares[i%len(shares)]++
	}
	return shares
}

// runSysbench calls connected when all clients are about to begin.
func runSysbench(ctx context.Context, args []string, length time.Duration, connected func()) (sample, error) {
	ctx, cancel := context.WithTimeout(ctx, length+statementWait)
	defer cancel()
	// By default sysbench is seeded with the current second, so that the clients of all nodes would choose the same rows.
	seed := "--rand-seed=" + strconv.Itoa(1+rand.IntN(math.MaxInt32))
	cmd := exec.CommandContext(ctx, "sysbench", append([]string{seed}, args...)...)
	pipe, err := cmd.StdoutPipe()
	if err != nil {
		return sample{}, err
	}
	cmd.Stderr = cmd.Stdout
	if err := cmd.Start(); err != nil {
		return sample{}, err
	}
	var out strings.Builder
	lines := bufio.NewScanner(pipe)
	for lines.Scan() {
		if lines.Text() == sysbenchStarted {
			connected()
		}
		out.WriteString(lines.Text() + "\n")
	}
	if err := errors.Join(lines.Err(), cmd.Wait()); err != nil {
		return sample{}, fmt.Errorf("sysbench: %w\n%s", err, out.String())
	}
	return parseSysbench(out.String())
}

const sysbenchStarted = "Threads started!"

var sysbenchTotals = regexp.MustCompile(`(?s)` + sysbenchStarted + `.*transactions: +(\d+) +\(([0-9.]+) per sec.*ignored errors: +(\d+) .*avg: +([0-9.]+)`)

// parseSysbench reads sysbench's report. A client that fails ends only its own thread, so the exit code does not tell.
// Its "ignored errors" are the attempts that lost a conflict.
func parseSysbench(out string) (sample, error) {
	m := sysbenchTotals.FindStringSubmatch(out)
	if m == nil || m[1] == "0" || strings.Contains(out, "FATAL") {
		return sample{}, fmt.Errorf("sysbench failed, or committed nothing:\n%s", out)
	}
	count, err1 := strconv.Atoi(m[1])
	rate, err2 := strconv.ParseFloat(m[2], 64)
	failed, err3 := strconv.Atoi(m[3])
	latency, err4 := time.ParseDuration(m[4] + "ms")
	return sample{count: count, rate: rate, failed: failed, latency: latency}, errors.Join(err1, err2, err3, err4)
}
