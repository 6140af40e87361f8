package plan_test

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"mtm/sql/gateway/internal/catalog"
	"mtm/sql/gateway/internal/feature"
	"mtm/sql/gateway/internal/feature/advisory"
	"mtm/sql/gateway/internal/feature/database"
	"mtm/sql/gateway/internal/feature/ddl"
	"mtm/sql/gateway/internal/feature/index"
	"mtm/sql/gateway/internal/feature/serial"
	"mtm/sql/gateway/internal/feature/tablelock"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

var (
	ways    = map[plan.Way]string{plan.Forward: "forward", plan.Guarded: "guarded", plan.Unguarded: "unguarded", plan.Wrapped: "wrapped", plan.Stepwise: "stepwise"}
	spaces  = map[plan.Space]string{plan.KeepsSpace: "keeps", plan.TakesSpace: "takes", plan.MayFreeSpace: "may free"}
	places  = map[string]plan.Place{"outside": plan.Outside, "implicit": plan.Implicit, "pipeline": plan.Pipeline, "explicit": plan.Explicit, "failed": plan.FailedOne}
	actions = map[plan.Action]string{
		plan.Send: "send", plan.Refuse: "refuse", plan.Begin: "begin", plan.BeginAgain: "begin again", plan.Commit: "commit", plan.Abort: "abort",
		plan.Mend: "mend", plan.Rechain: "rechain", plan.Replace: "replace",
	}
)

// TestTranscripts runs the files in testdata; -rewrite writes their results anew. Each line of the input is looked at by itself, in a new session.
//
//	way [batch]      its Way, as a Query or a Batch
//	plan in=PLACE    the Plan of its statement
//	space            its Space
func TestTranscripts(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) (out string) {
			for text := range strings.SplitSeq(d.Input, "\n") {
				pl := &plan.Planner{
					State: plan.State{Status: plan.Idle, Node: plan.Node{Catalog: catalog.Empty()}},
					Features: []plan.Feature{
						&advisory.Feature{}, &tablelock.Feature{}, &serial.Feature{}, ddl.Feature{}, feature.Hide{}, feature.TwoPhase{},
						index.Feature{}, index.Reindexing{}, &feature.Statistics{}, &feature.Listen{}, feature.Bootstrap{},
						database.Feature{Concerns: func() bool { return true }},
					},
				}
				stmts, _ := pl.Read(nil, text, statement.Split)
				if d.Cmd == "space" {
					out += fmt.Sprintf("%s: %s\n", text, spaces[pl.SpaceOf(stmts[0])])
					continue
				}
				if d.Cmd == "plan" {
					var place string
					var p plan.Plan
					d.ScanArgs(t, "in", &place)
					pl.Plan(&p, stmts[0], places[place], false)
					out += fmt.Sprintf("%s: %s\n", text, describe(&p))
					continue
				}
				form := plan.Query
				if d.HasArg("batch") {
					form = plan.Batch
				}
				out += fmt.Sprintf("%s: %s\n", text, ways[pl.Way(form, pl.PlanAll(nil, form, stmts, len(stmts) == 1), true)])
			}
			return out
		})
	})
}

func describe(p *plan.Plan) string {
	parts := []string{actions[p.Action]}
	if p.Refusal != nil {
		parts = append(parts, p.Refusal.Code)
	}
	if p.Warning != nil {
		parts = append(parts, "warning "+p.Warning.Code)
	}
	for _, step := range p.Before {
		parts = append(parts, "before "+cmp.Or(step.Name, step.Text, "(no statement)"))
	}
	for _, step := range p.After {
		parts = append(parts, "after "+cmp.Or(step.Name, step.Text))
	}
	return strings.Join(parts, ", ")
}
