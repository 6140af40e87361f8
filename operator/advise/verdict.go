package advise

import (
	"fmt"
	"slices"
	"strings"

	"mtm/internal/text/units"
)

// conclusion is the verdict of a report's first line: the least that the application needs to run in a cluster.
type conclusion string

// The conclusions, mildest first. The values are part of the interface.
const (
	runsUnchanged  conclusion = "runs_unchanged"
	needsSetting   conclusion = "needs_setting"
	needsOneWriter conclusion = "needs_one_writer"
	cannotRun      conclusion = "cannot_run"
)

// conclude sets the verdicts and the summary from the findings. database is its quoted name.
func (r *Report) conclude(database string) {
	refused, oneWriter, setting := r.reasons(Refused), r.reasons(OneWriter), r.reasons(turnsSetting)
	r.Verdict = ManyWriters
	if oneWriter != "" {
		r.Verdict = ChooseOneWriter
	}
	switch {
	case refused != "":
		r.Conclusion, r.Summary = cannotRun, "Cannot run until you change what is refused: "+refused+"."
		if oneWriter != "" {
			r.Summary += " It then needs one writer."
		}
	case slices.ContainsFunc(r.Findings, func(f Finding) bool { return f.Kind == TransactionID }):
		r.Conclusion = needsOneWriter
		r.Summary = "Needs one writer for the whole cluster, because of " + oneWriter + ". Run mtmctl init-cluster --route leader, or later mtmctl route leader."
	case oneWriter != "":
		r.Conclusion, r.Setting = needsOneWriter, "ALTER DATABASE "+database+" SET mtm.route = leader"
		r.Summary = "Needs one writer for this database, because of " + oneWriter + ". Change the tables and statements that the findings name, " +
			"or as a superuser run: " + r.Setting + ";"
	case setting != "":
		r.Conclusion, r.Setting = needsSetting, "ALTER DATABASE "+database+" SET mtm.turns = strict"
		r.Summary = "Needs this setting: mtm.turns = strict, or writers get 40001 because of " + setting + ". As a superuser, run: " + r.Setting + ";"
	default:
		r.Conclusion, r.Summary = runsUnchanged, "Runs unchanged with many writers."
		if len(r.Gaps) > 0 {
			r.Summary = "Runs unchanged with many writers, as far as could be read."
		}
	}
	r.Summary += " Read: the catalogs and " + units.Count(r.Statements, "statement") + "."
	if r.OneOff > 0 {
		r.Summary += " Left out unless refused: " + units.Count(r.OneOff, "one-off statement") + " of migrations."
	}
	for _, g := range r.Gaps {
		r.Summary += fmt.Sprintf(" Not read: %s (%s).", g.What, g.Remedy)
	}
}

// reasons lists the kinds that were found of a level.
func (r *Report) reasons(level Level) string {
	var kinds []string
	for _, f := range r.Findings {
		if f.Level == level {
			kinds = append(kinds, string(f.Kind))
		}
	}
	return strings.Join(kinds, ", ")
}
