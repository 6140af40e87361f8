package main

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"mtm/admin/overview"
	"mtm/internal/testutil/testdoc"
)

// The page is generated here, because mtmd links every package that declares a warning.
func TestWarningsReference(t *testing.T) {
	testdoc.CheckPage(t, "../../docs/warnings.md", warningsPage(overview.Declarations()))
}

const (
	warningsIntro = "These are the warnings of [`mtmctl status`](monitoring.md#see-the-state-of-the-cluster) and " +
		"[`mtmctl check`](monitoring.md#monitor-the-cluster). Both print a warning's code in brackets at the end of its line. " +
		"Here each code links to its details.\n\n" +
		"`mtmctl status --output json` lists the current ones in `overview.warnings`, each with a `code`, a `severity` and a `message`, " +
		"and most with a `node` and a `hint`. A node's warnings about itself are also in its metric `mtm_problem`, " +
		"with the labels `code` and `severity`.\n\n" +
		"| severity | meaning | result and exit code of `mtmctl check` |\n|---|---|---|\n" +
		"| notice | The cluster is healthy. | OK, 0 |\n" +
		"| warning | The cluster serves clients, but needs attention. | WARNING, 1 |\n" +
		"| critical | The cluster does not serve clients, is about to stop, or its nodes' data may differ. | CRITICAL, 2 |"

	codesHead  = "| code | severity | meaning | remedy |\n|---|---|---|---|"
	causesHead = "| cause | the message contains | meaning | remedy |\n|---|---|---|---|"
)

// warningSections has what precedes the rows of each section.
var warningSections = [...]string{
	overview.OfCluster: "## The whole cluster\n\n" + codesHead,
	overview.OfReach:   "## Nodes that cannot be reached\n\n" + codesHead,
	overview.OfService: "## Nodes that do not serve clients\n\n" + codesHead,
	overview.OfCommits: "## Slow or failing commits\n\n" + codesHead,
	overview.OfSpace:   "## Disk space, WAL and vacuum\n\n" + codesHead,
	overview.OfSlots: "## Your own replication slots\n\n" +
		"The *consumers* of these slots are your subscribers, [change data capture tools](change-feeds.md) and standbys.\n\n" + codesHead,
	overview.OfConfiguration: "## Configuration and certificates\n\n" + codesHead,
	overview.OfCauses: "### Causes of the warning `configuration`\n\n" +
		"The cause follows the code, as in `[configuration: md5_passwords]`. In JSON, it is the field `cause`.\n\n" + causesHead,
}

// glossaryTerms are the terms that the declarations use in the glossary's sense.
var glossaryTerms = []string{
	"apply", "direct connection", "drain", "fresh copy", "gateway", "in doubt", "incident", "kept out", "leader", "majority", "member",
	"peer", "quarantine", "recovery", "referee", "scrub", "slow node",
}

func warningsPage(all []overview.Declaration) string {
	slices.SortFunc(all, func(a, b overview.Declaration) int {
		return cmp.Or(cmp.Compare(a.Section, b.Section), cmp.Compare(a.Code, b.Code), cmp.Compare(a.Cause, b.Cause))
	})
	lines := []string{"# Warnings", "", "<!-- Generated; do not edit. To update: make reference -->", "", warningsIntro}
	for i, d := range all {
		if i == 0 || all[i-1].Section != d.Section {
			lines = append(lines, "", warningSections[d.Section])
		}
		lines = append(lines, fmt.Sprintf("| [`%s`](%s) | %s | %s | %s |",
			cmp.Or(string(d.Cause), string(d.Code)), d.Page, cmp.Or(d.Excerpt, d.Grading, string(d.Severity)), d.Meaning, d.Remedy))
	}
	return linkFirstUses(strings.Join(lines, "\n") + "\n")
}

// linkFirstUses links each of glossaryTerms once, outside headings, code, quotations and links.
func linkFirstUses(page string) string {
	pattern := regexp.MustCompile("(?m)^#.*|`[^`]*`|" + `"[^"]*"|\[[^]]*\]\([^)]*\)|\b(` + strings.Join(glossaryTerms, "|") + `)s?\b`)
	linked := map[string]bool{}
	return pattern.ReplaceAllStringFunc(page, func(text string) string {
		term := pattern.FindStringSubmatch(text)[1]
		if term == "" || linked[term] {
			return text
		}
		linked[term] = true
		return "[" + text + "](glossary.md#" + strings.ReplaceAll(term, " ", "-") + ")"
	})
}
