package main

import (
	"bytes"
	"context"
	"encoding/json"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/admin"
	"mtm/admin/admintest"
)

func mtmctl(t *testing.T, args ...string) (code int, out, errOut string) {
	t.Helper()
	var o, e bytes.Buffer
	code = run(t.Context(), args, &o, &e)
	return code, o.String(), e.String()
}

func TestExitCodes(t *testing.T) {
	certs := t.TempDir()
	code, out, _ := mtmctl(t, "cert", "init", "--dir", certs)
	require.Equal(t, exitOK, code)
	require.Contains(t, out, "ca.key")
	code, out, _ = mtmctl(t, "cert", "issue", "--dir", certs, "--name", "admin", "--output", "json")
	require.Equal(t, exitOK, code)
	require.JSONEq(t, `{"cert":"`+filepath.Join(certs, "admin.crt")+`","key":"`+filepath.Join(certs, "admin.key")+`"}`, out)

	for _, one := range []struct {
		args []string
		code int
		want string // in the error
	}{
		{[]string{"version"}, exitOK, ""},
		{[]string{"nonsense"}, exitUsage, "unknown command"},
		{[]string{"help", "nonsense"}, exitUsage, "unknown command"},
		{[]string{"help", "cert", "issue"}, exitOK, ""},
		{[]string{"cert"}, exitUsage, "needs a command"},
		{[]string{"devcluster", "nonsense", "--dir", "/x"}, exitUsage, "unknown command"},
		{[]string{"status", "--nonsense"}, exitUsage, "unknown flag"},
		{[]string{"status", "extra"}, exitUsage, "unexpected argument"},
		{[]string{"version", "--output", "xml"}, exitUsage, "text or json"},
		{[]string{"status", "--node", "1=h:1"}, exitUsage, "--cert-dir"},
		{[]string{"status", "--cert-dir", certs}, exitUsage, "which nodes"},
		{[]string{"status", "--cert-dir", certs, "--node", "17=h:1"}, exitUsage, "1 to 16"},
		{[]string{"status", "--cert-dir", certs, "--node", "1=h"}, exitUsage, "host:port"},
		{[]string{"init-cluster", "--cert-dir", certs, "--node", "h:1"}, exitUsage, "id=host:port"},
		{[]string{"init-cluster", "--cert-dir", certs, "--node", "1=h:1", "--node", "1=h:2"}, exitUsage, "given before"},
		{[]string{"status", "--cert-dir", certs, "--node", "1=127.0.0.1:1"}, exitNotReachable, "does not answer"},
		{[]string{"nodes", "--cert-dir", certs, "--node", "127.0.0.1:1"}, exitNotReachable, "does not answer"},
		{[]string{"init-cluster", "--dry-run", "--cert-dir", certs, "--node", "1=127.0.0.1:1"}, exitNotReachable, "cannot be reached"},
		{[]string{"status", "--cert-dir", certs + "/none", "--node", "1=127.0.0.1:1"}, exitFailure, "no such file"},
		{[]string{"cert", "init", "--dir", certs}, exitFailure, "exists"},
		{[]string{"cert", "issue", "--dir", certs}, exitUsage, "name node"},
		{[]string{"cert", "issue", "--dir", certs, "--node", "17"}, exitUsage, "1 to 16"},
		{[]string{"resume", "--cert-dir", certs, "--node", "1=127.0.0.1:1"}, exitNotReachable, "run mtmctl resume again"},
		{[]string{"status", "--cert-dir", certs, "--node", "1=127.0.0.1:1", "--node", "2=127.0.0.1:2"}, exitNotReachable, "mtmd at 127.0.0.1:2"},
		{[]string{"drop-node"}, exitUsage, "which node"},
		{[]string{"drop-node", "17"}, exitUsage, "1 to 16"},
		{[]string{"drop-node", "1", "--cert-dir", certs, "--node", "1=127.0.0.1:1"}, exitUsage, "cannot drop itself"},
		{[]string{"drop-node", "2", "--cert-dir", certs, "--node", "1=127.0.0.1:1"}, exitNotReachable, "does not answer"},
		{[]string{"advise"}, exitUsage, "which database"},
		{[]string{"advise", "--url", " "}, exitUsage, "which database"},
		{[]string{"advise", "--url", "postgres://h:x/d"}, exitUsage, "--url"},
		{[]string{"advise", "--url", "host=" + certs}, exitNotReachable, "cannot connect"},
		{[]string{"verify"}, exitUsage, "--cert-dir"},
		{[]string{"verify", "--url", "postgres://h/d"}, exitUsage, "at least two"},
		{[]string{"verify", "--url", "postgres://h:x/d", "--url", "host=h"}, exitUsage, "node 1"},
		{[]string{"verify", "--url", "host=127.0.0.1 port=1", "--url", "postgres://127.0.0.1:1", "--database", "o'd d"}, exitNotReachable, "o'd d"},
		{[]string{"verify", "--settle", "0"}, exitUsage, "more than 0"},
		{[]string{"verify", "--cert-dir", certs, "--node", "127.0.0.1:1"}, exitNotReachable, "does not answer"},
		{[]string{"devcluster", "info"}, exitUsage, "dir"},
		{[]string{"devcluster", "info", "--dir", certs}, exitFailure, "no dev cluster"},
		{[]string{"devcluster", "stop", "--dir", certs}, exitUsage, "which node"},
		{[]string{"devcluster", "start", "--dir", certs, "--referee"}, exitUsage, "referee"},
		{[]string{"devcluster", "start", "--dir", certs, "--nodes", "0x"}, exitUsage, "--nodes"},
	} {
		code, _, errOut := mtmctl(t, one.args...)
		require.Equal(t, one.code, code, "%v: %s", one.args, errOut)
		require.Contains(t, errOut, one.want, "%v", one.args)
	}
}

// caller is a node that answers to each method in one way.
func caller(answer func(context.Context) error) *admin.Conn {
	return admintest.New(func(ctx context.Context, _ string, _ json.RawMessage, _ *json.RawMessage) error { return answer(ctx) }).Conn()
}

// TestResumeDoesNotWaitForTheSilent: a node that does not answer keeps no other from going on.
func TestResumeDoesNotWaitForTheSilent(t *testing.T) {
	told := make(chan struct{})
	silent := func(ctx context.Context) error {
		select {
		case <-told:
			return admin.ErrNotReachable
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	living := func(ctx context.Context) error { close(told); return ctx.Err() }
	err := hold(t.Context(), []admin.Node{{Peer: "db1:1", Admin: caller(silent)}, {Peer: "db2:1", Admin: caller(living)}}, "resume")
	require.ErrorIs(t, err, admin.ErrNotReachable)
	require.NotContains(t, err.Error(), "db2")
}

func TestPercent(t *testing.T) {
	for text, want := range map[string]float64{"5%": 0.05, "0": 0, "0.25": 0.25, " 90% ": 0.9} {
		got, err := parsePercent(text)
		require.NoError(t, err, text)
		require.InDelta(t, want, got, 1e-9)
	}
	for _, bad := range []string{"", "x", "-1%", "91%", "NaN", "5%%"} {
		_, err := parsePercent(bad)
		require.Error(t, err, bad)
	}
}

// TestStatusSaysWhy: what a node adds to its status is told below the table.
func TestStatusSaysWhy(t *testing.T) {
	var out bytes.Buffer
	statusText(&out, []nodeStatus{
		{Raw: []byte(`{"node_id": 1, "status": "online", "public_errors": true, "referee": {"address": "db3:7433"},
			"problems": [{"severity": "warning", "code": "alone", "message": "it goes on alone"}]}`)},
		{Raw: []byte(`{"status": "granted"}`)},
	})
	require.Regexp(t, `(?s)1 +online.*referee +granted.*node 1: the referee at db3:7433 does not answer.*node 1: it goes on alone`, out.String())
}

// TestOnlyWhatIsWrongIsPrinted of the prerequisites, with the way to mend it.
func TestOnlyWhatIsWrongIsPrinted(t *testing.T) {
	var out bytes.Buffer
	initResult{DryRun: true, Nodes: []admin.NodeChecks{{NodeID: 1, Peer: "db1:7433", Checks: []admin.Check{
		{Name: "version", OK: true}, {Name: "fsync", Detail: "fsync = off", Fix: "set it"}, {Name: "keys", Severity: "warning", Detail: "t"},
	}}}}.text(&out)
	require.Equal(t, "node 1 (db1:7433)\n  FAIL  fsync: fsync = off\n        fix: set it\n  warn  keys: t\n  ok    1 prerequisites\n"+
		"dry run: nothing was changed\n", out.String())
}

func TestNodesFromTheEnvironment(t *testing.T) {
	certs := t.TempDir()
	for _, args := range [][]string{{"init"}, {"issue", "--name", "admin"}} {
		code, _, _ := mtmctl(t, append([]string{"cert", "--dir", certs}, args...)...)
		require.Equal(t, exitOK, code)
	}
	t.Setenv("MTM_CERT_DIR", certs)
	t.Setenv("MTM_NODES", "1=127.0.0.1:1 2=127.0.0.1:2")
	for _, args := range [][]string{{"status"}, {"drop-node", "2"}, {"add-node", "2=127.0.0.1:2"}} {
		code, _, errOut := mtmctl(t, args...)
		require.Equal(t, exitNotReachable, code, "%v: %s", args, errOut)
	}
	code, _, errOut := mtmctl(t, "status", "--node", "3=127.0.0.1:3")
	require.Equal(t, exitNotReachable, code)
	require.NotContains(t, errOut, "127.0.0.1:1 ")
}

// TestHangUpEndsACommand in an orderly way, unless it was begun with nohup.
func TestHangUpEndsACommand(t *testing.T) {
	defer signal.Reset(syscall.SIGHUP)
	signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP)
	require.Contains(t, endings(), syscall.SIGHUP)
	signal.Ignore(syscall.SIGHUP)
	require.NotContains(t, endings(), syscall.SIGHUP)
}
