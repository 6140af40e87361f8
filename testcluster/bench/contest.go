package main

import "fmt"

// contest is one load that this tree and an earlier mtmd run in alternating turns. A target that is not set gives no goal.
type contest struct {
	title  string
	turn   func(*system) (sample, error)
	rate   target // of the ratio to the earlier mtmd
	failed target // in percent
}

// runContests prints one table for all contests. systems are those of besideEarlier. Each contest has all its turns before the next begins,
// so the turns that a goal compares are close in time.
func (l *lab) runContests(title, method string, systems []*system, contests []contest) (goals []goal, _ error) {
	table := section(title, method+" Processor time is per transaction that succeeded, over all nodes.", "load | system | "+rateColumns+" | "+cpuColumns, 2)
	for _, c := range contests {
		turns, err := alternate(l.rounds, len(systems), func(i, _ int) (sample, error) { return l.contestTurn(c, systems[i]) })
		if err != nil {
			return nil, err
		}
		for i, s := range systems {
			table += fmt.Sprintf("| %s | %s | %s | %s |\n", c.title, s.title, rateCells(turns[i]), cpuCells(turns[i]))
		}
		goals = append(goals, c.goals(title+": "+c.title, systems, turns)...)
	}
	l.print(table)
	return goals, nil
}

func (l *lab) contestTurn(c contest, s *system) (sample, error) {
	one, err := c.turn(s)
	if err != nil {
		return sample{}, fmt.Errorf("%s, %s: %w", c.title, s.title, err)
	}
	l.progress(fmt.Sprintf("%s, %s: %.0f tps, %d of %d failed", c.title, s.title, one.rate, one.failed, one.count+one.failed))
	return one, nil
}

// goals takes turns by system.
func (c contest) goals(what string, systems []*system, turns [][]sample) (goals []goal) {
	if c.rate != (target{}) && len(systems) > 1 {
		goals = append(goals, ratioGoal(what, c.rate, "tps", seriesOf(turns[0], rateOf), systems[1].title, seriesOf(turns[1], rateOf)))
	}
	if c.failed == (target{}) {
		return goals
	}
	failures := func(i int) string {
		sum := together(turns[i])
		return fmt.Sprintf("%d of %d", sum.failed, sum.count+sum.failed)
	}
	g := goal{target: c.failed, what: what + ", percent that failed", ours: failures(0), beside: "–", figure: failedPercent(turns[0]...)}
	if len(systems) > 1 {
		g.beside = systems[1].title + ": " + failures(1)
	}
	return append(goals, g)
}
