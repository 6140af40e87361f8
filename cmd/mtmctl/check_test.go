package main

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"mtm/admin/overview"
	"mtm/internal/text/terminal"
)

// absentCluster makes MTM_NODES a node that refuses connections.
func absentCluster(t *testing.T) {
	certs := t.TempDir()
	for _, args := range [][]string{{"init"}, {"issue", "--name", "admin"}} {
		code, _, errOut := mtmctl(t, append([]string{"cert", "--dir", certs}, args...)...)
		require.Equal(t, exitOK, code, errOut)
	}
	t.Setenv("MTM_CERT_DIR", certs)
	t.Setenv("MTM_NODES", "1=127.0.0.1:1")
}

func TestCheckIsUnknownForInvalidUsage(t *testing.T) {
	absentCluster(t)
	for _, args := range []string{"--nonsense", "extra", "--output xml", "--timeout soon", "--timeout 0", "--node 17=h:1", "--cert-dir " + t.TempDir()} {
		code, out, _ := mtmctl(t, strings.Fields("check "+args)...)
		require.EqualValues(t, pluginUnknown, code, args)
		require.Regexp(t, `^MTM UNKNOWN - .+\n$`, out)
	}
}

func TestCheckIsCriticalWithoutAnAnswer(t *testing.T) {
	absentCluster(t)
	code, out, _ := mtmctl(t, "check", "--output", "json")
	require.EqualValues(t, pluginCritical, code)
	var r checkResult
	require.NoError(t, json.Unmarshal([]byte(out), &r))
	require.Equal(t, "CRITICAL: 0 of 1 nodes serve; no node answers [no_writes]", r.State+": "+r.Summary)
}

func TestStatusAndCheckPrintTheCodeOfEachWarning(t *testing.T) {
	all := []nodeStatus{{Raw: []byte(`{"node_id": 1, "status": "online", "public_errors": true, "postgres": {"up": true}, "problems": [
		{"severity": "critical", "code": "disk_space", "message": "full", "hint": "Free some."},
		{"severity": "warning", "code": "configuration", "cause": "md5_passwords", "message": "old"}]}`)}}
	var status, check bytes.Buffer
	statusText(&status, all)
	judge(overviewOf(all)).text(&check)
	require.Contains(t, status.String(), "\nnode 1: full [disk_space]\n  hint: Free some.\n\nwarning:\nnode 1: old [configuration: md5_passwords]\n")
	require.Equal(t, "MTM CRITICAL - 1 of 1 nodes serve; node 1: full [disk_space] | serving=1;1:;1:;0;1 generation=0 lag=0B;;;0 in_doubt=0;0;;0\n"+
		"warning: node 1: old [configuration: md5_passwords]\n", check.String())
}

func TestCheckNamesAnOutdatedPostgreSQL(t *testing.T) {
	for version, lines := range map[string]int{"18.6": 1, "18.7": 0} {
		var check bytes.Buffer
		judge(overviewOf([]nodeStatus{{Raw: []byte(`{"node_id": 1, "status": "online", "public_errors": true, "postgres": {"up": true, "version": "` + version + `"}}`)}})).text(&check)
		require.Equal(t, lines, strings.Count(check.String(), "\nnotice: node 1: PostgreSQL 18.6 can mishandle prepared transactions after a crash: update it to 18.7"))
	}
}

func TestExitCodesOfWaitEventsAndCrosscheck(t *testing.T) {
	absentCluster(t)
	for args, want := range map[string]int{
		"wait": exitUsage, "wait sunny": exitUsage, "wait online 17": exitUsage, "wait excluded": exitUsage, "wait healthy 1": exitUsage,
		"wait online --timeout -1s": exitUsage, "wait excluded 1 --timeout 10ms": exitTimedOut,
		"events --kind weather": exitUsage, "events --of 0": exitUsage, "events --limit -1": exitUsage, "events": exitNotReachable,
		"crosscheck": exitNotReachable,
	} {
		code, _, errOut := mtmctl(t, strings.Fields(args)...)
		require.Equal(t, want, code, "%s: %s", args, errOut)
	}
}

func TestTextOfUsersDoesNotControlTheTerminal(t *testing.T) {
	all := []nodeStatus{{Raw: []byte(`{"node_id": 1, "status": "online", "public_errors": true, "cluster": "a\u001b[2J", "host": "b\r\tc", "postgres": {"up": true},
		"problems": [{"severity": "critical", "message": "table \"x|y\u001b\nMTM OK\"", "hint": "\u0007"}]}`)}}
	var status, check, events bytes.Buffer
	statusText(terminal.Lines(&status), all)
	judge(overviewOf(all)).text(terminal.Lines(&check))
	eventsText(terminal.Lines(&events), []overview.Event{{Message: "\x1b]0;title\a\n"}})
	require.NotRegexp(t, `[\x00-\x09\x0b-\x1f]`, status.String()+check.String()+events.String())
	require.Regexp(t, `^MTM CRITICAL - [^|\n]*x/y\\x1b\\nMTM OK" \| serving=[^|\n]*\n$`, check.String())
}

func TestEveryCommandPrintsThroughTheEscapingWriters(t *testing.T) {
	var out, errOut bytes.Buffer
	root := newRoot()
	root.AddCommand(&cobra.Command{Use: "new", Run: func(cmd *cobra.Command, _ []string) {
		printLine(cmd.OutOrStdout(), "a\nb")
		reportProgress(cmd, "c\x1b")
	}})
	root.SetArgs([]string{"new"})
	root.SetOut(&out)
	root.SetErr(&errOut)
	require.NoError(t, root.Execute())
	require.Equal(t, `a\nb`+"\n"+`c\x1b`+"\n", out.String()+errOut.String())
	for _, args := range []string{"help verify", "verify --help", "completion bash", "__complete ver"} {
		_, text, _ := mtmctl(t, strings.Fields(args)...)
		require.Greater(t, strings.Count(text, "\n"), 2, "%s keeps its lines", args)
		require.NotContains(t, text, `\n\n`, args)
	}
}

func TestWaitOnlineNeedsOneGeneration(t *testing.T) {
	o := overview.Overview{Generation: overview.Generation{Num: 5, Configured: []int{1, 2}}, Nodes: []overview.Node{
		{ID: 1, Serving: true, Generation: overview.Generation{Num: 5}}, {ID: 2, Serving: true, Generation: overview.Generation{Num: 4}},
	}}
	require.Equal(t, "node 2 is not in generation 5 yet", awaited{State: stateOnline}.pending(o))
	require.Empty(t, awaited{State: stateOnline, Nodes: []int{1}}.pending(o))
	require.Contains(t, awaited{State: stateOnline, Nodes: []int{3}}.pending(o), "not one of the cluster's nodes")
}

func TestEventFilter(t *testing.T) {
	now := time.Now()
	events := []overview.Event{
		{Seq: 4, Kind: "link", Time: now}, {Seq: 1, Kind: "mtmd", Time: now.Add(-time.Hour)}, {Seq: 3, Kind: "mtmd", Time: now.Add(-time.Second)},
	}
	require.Equal(t, []overview.Event{events[2], events[0]}, eventFilter{limit: 2}.apply(events, now))
	require.Equal(t, events[2:], eventFilter{since: time.Minute, kinds: []string{"mtmd"}}.apply(events, now))
}
