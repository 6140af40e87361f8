package scenario

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// This file reads what auto_explain logs: each query that PostgreSQL has planned, also inside functions, with the rows and buffers that it read.

var explainSettings = []string{
	"shared_preload_libraries=auto_explain", "auto_explain.log_nested_statements=on", "auto_explain.log_analyze=on", "auto_explain.log_timing=off",
	"auto_explain.log_buffers=on", "auto_explain.log_format=json", "autovacuum=off",
}

// periodic are the sessions that poll or read the WAL as a file, and the one with which a test waits.
var periodic = strings.Fields(`mtm_disks mtm_status mtm_lookout mtm_advisor mtm_numbers mtm_settings mtm_probe mtm_login mtm_locks mtm_monitor mtm_winners mtm_index
	mtm_capture_aux mtm_capture_flush mtm_capture_monitor waiting`)

// planNode is a part of auto_explain's JSON.
type planNode struct {
	Table    string  `json:"Relation Name"`
	Function string  `json:"Function Name"`
	Rows     float64 `json:"Actual Rows"`
	Removed  float64 `json:"Rows Removed by Filter"`
	Loops    float64 `json:"Actual Loops"`
	Hit      int     `json:"Shared Hit Blocks"`
	Read     int     `json:"Shared Read Blocks"`
	Plans    []planNode
}

// scanned adds the rows that the scans under p have looked at, by table or by function, such as pg_lock_status.
func (p planNode) scanned(rows map[string]int) {
	if source := p.Table + p.Function; source != "" {
		rows[source] += int((p.Rows + p.Removed) * p.Loops)
	}
	for _, child := range p.Plans {
		child.scanned(rows)
	}
}

// explainedQuery is all runs of one query in one kind of session.
type explainedQuery struct {
	text          string // begins with the node and the application_name
	runs, buffers int
	rows          map[string]int
}

var (
	explainEntry = regexp.MustCompile(`(?m)^.* \S+@\S+ (\S+).* (?:LOG|DEBUG):  duration: .* plan:\n((?:\t.*\n)+?\t}\n)`)
	longNumber   = regexp.MustCompile(`[0-9a-f]*[0-9][0-9a-f]{3,}`)
)

// explained runs do, and gives the queries that the nodes have logged meanwhile, in the order of their first runs.
func explained(t *testing.T, c *testcluster.Cluster, do func()) (queries []explainedQuery) {
	t.Helper()
	var logs []*os.File
	for _, n := range c.Nodes() {
		log, err := os.Open(n.Info().PgLog)
		require.NoError(t, err)
		t.Cleanup(func() { _ = log.Close() })
		_, err = log.Seek(0, io.SeekEnd)
		require.NoError(t, err)
		logs = append(logs, log)
	}
	do()
	for i, n := range c.Nodes() {
		logged, err := io.ReadAll(logs[i])
		require.NoError(t, err)
		for _, m := range explainEntry.FindAllSubmatch(logged, -1) {
			var entry struct {
				Text string `json:"Query Text"`
				Plan planNode
			}
			if slices.Contains(periodic, string(m[1])) {
				continue
			}
			require.NoError(t, json.Unmarshal(m[2], &entry))
			text := longNumber.ReplaceAllString(strings.Join(strings.Fields(strings.ReplaceAll(entry.Text, "pg_catalog.", "")), " "), "N")
			text = fmt.Sprintf("%d %s: %s", n.ID, m[1], text)
			at := slices.IndexFunc(queries, func(q explainedQuery) bool { return q.text == text })
			if at < 0 {
				at, queries = len(queries), append(queries, explainedQuery{text: text, rows: map[string]int{}})
			}
			queries[at].runs++
			entry.Plan.scanned(queries[at].rows)
			queries[at].buffers += entry.Plan.Hit + entry.Plan.Read
		}
	}
	return queries
}

// leastOf keeps what each of several runs has had, and so drops what a cold cache or a timer has added to one.
func leastOf(a, b []explainedQuery) (both []explainedQuery) {
	for _, q := range a {
		if at := slices.IndexFunc(b, func(o explainedQuery) bool { return o.text == q.text }); at >= 0 {
			for source, n := range q.rows {
				q.rows[source] = min(n, b[at].rows[source])
			}
			both = append(both, explainedQuery{q.text, min(q.runs, b[at].runs), min(q.buffers, b[at].buffers), q.rows})
		}
	}
	return both
}
