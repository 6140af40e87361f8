package main

import (
	"fmt"
	"strings"
)

// direction says on which side of its limit a figure must lie.
type direction string

const (
	atLeast direction = "≥"
	atMost  direction = "≤"
	below   direction = "<"
)

// target is what is asked of a figure. A limit of 0 asks nothing.
type target struct {
	direction     direction
	required, aim float64
}

// goal is a measured figure beside its target.
type goal struct {
	target
	what   string
	ours   string // what was measured of mtm, with its unit
	beside string // and of what it is compared with
	figure float64
}

// ratioGoal compares the medians of two series that have the same unit.
func ratioGoal(what string, t target, unit string, ours series, other string, theirs series) goal {
	return goal{
		target: t, what: what, figure: median(ours) / median(theirs),
		ours: number(median(ours)) + " " + unit, beside: other + ": " + number(median(theirs)) + " " + unit,
	}
}

// within reports whether the figure, unrounded, is on the right side of limit. One that is not a number never is.
func (g goal) within(limit float64) bool {
	switch g.direction {
	case atMost:
		return g.figure <= limit
	case below:
		return g.figure < limit
	default:
		return g.figure >= limit
	}
}

func (g goal) met() bool { return g.required == 0 || g.within(g.required) }

func (g goal) verdict() string {
	switch {
	case g.required == 0:
		return "–"
	case !g.met():
		return "**missed**"
	case g.aim != 0 && g.within(g.aim):
		return "met, and the aim"
	}
	return "met"
}

func (t target) limitText(limit float64) string {
	if limit == 0 {
		return "–"
	}
	return fmt.Sprintf("%s %.3g", t.direction, limit)
}

func goalTable(goals []goal) string {
	if len(goals) == 0 {
		return ""
	}
	var b strings.Builder
	b.WriteString("\n### Goals\n\n| subject | mtm | beside it | figure | required | aim | result |\n|---|---|---|---:|---:|---:|---|\n")
	for _, g := range goals {
		_, _ = fmt.Fprintf(&b, "| %s | %s | %s | **%.2f** | %s | %s | %s |\n",
			g.what, g.ours, g.beside, g.figure, g.limitText(g.required), g.limitText(g.aim), g.verdict())
	}
	return b.String()
}
