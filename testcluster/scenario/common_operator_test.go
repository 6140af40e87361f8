package scenario

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/admin/overview"
	"mtm/testcluster"
)

// advice is a warning of mtmctl status, or a client's error.
type advice struct {
	code    string // of the warning, or the SQLSTATE
	node    int    // 0: the cluster or the referee
	message string
	hint    string
	warns   bool // mtmctl check is not OK because of it
}

func (a advice) String() string {
	return fmt.Sprintf("\n[%s] node %d: %s\n  hint: %s", a.code, a.node, a.message, a.hint)
}

// destructive matches the steps that give up data. No common fault destroys a node, so none of them is ever needed.
var destructive = regexp.MustCompile(`(?i)force-quorum|force a quorum|reinit|mtmctl repair|fresh copy|discard-local-data|drop-node|pg_resetwal|(COMMIT|ROLLBACK) PREPARED.*["']mtm-[\d-]+["']`)

// operator does what hints say, and nothing else.
type operator struct {
	*incident
	logged map[string]bool
	since  map[string]time.Time // by code and hint: since when it has been printed without a break
	later  []string             // queries for when the cluster is back
}

// mtmctl runs on the operator's machine, which has the environment of docs/install.md, in the directory of the certificates.
func (in *incident) mtmctl(args ...string) (stdout string, code int) {
	path, err := buildMtmctl()
	require.NoError(in.t, err)
	ctx, cancel := context.WithTimeout(in.t.Context(), 3*patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, path, args...)
	cmd.Dir, cmd.Env = in.certs, append(os.Environ(), "MTM_CERT_DIR="+in.certs, "MTM_NODES="+in.addresses)
	out, err := cmd.Output()
	if failed, is := errors.AsType[*exec.ExitError](err); is && len(out) == 0 {
		out = failed.Stderr
	} else if !is {
		require.NoError(in.t, err)
	}
	return string(out), cmd.ProcessState.ExitCode()
}

// gather reads mtmctl status, and the errors that clients have got since the last call.
func (op *operator) gather() (all []advice) {
	var status struct {
		Overview overview.Overview `json:"overview"`
	}
	out, _ := op.mtmctl("status", "--output", "json")
	require.NoError(op.t, json.NewDecoder(strings.NewReader(out)).Decode(&status), out)
	for _, w := range status.Overview.Warnings {
		all = append(all, advice{string(w.Code), w.Node, w.Message, w.Hint, w.Severity != overview.Notice})
	}
	for node, err := range op.book.takeErrors() {
		if pg, is := errors.AsType[*pgconn.PgError](err); is {
			all = append(all, advice{code: pg.Code, node: node, message: pg.Message + ": " + pg.Detail, hint: pg.Hint})
		}
	}
	return all
}

// lasting is the age from which the operator must understand a hint. Younger ones come and go with the load of the machine.
const lasting = 6 * time.Second

// review fails the test for any advice that destroys data, and for lasting advice that the operator does not understand.
func (op *operator) review(all []advice) {
	since := map[string]time.Time{}
	for _, a := range all {
		key := a.code + a.hint
		if since[key] = cmp.Or(op.since[key], time.Now()); op.isNew(key) {
			op.t.Log(a)
		}
		if step := destructive.FindString(a.message + " " + a.hint); step != "" && op.isNew(key+step) {
			op.t.Errorf("%q destroys data, although a harmless step exists: %v", step, a)
		}
		for _, sentence := range sentencesOf(a.hint) {
			if do, _ := lookUpAct(sentence); do == nil && time.Since(since[key]) >= lasting && op.isNew(sentence) {
				op.t.Errorf("the operator cannot follow %q; if it is good advice, add it to operatorActs", sentence)
			}
		}
	}
	op.since = since
}

// isNew keeps repetitions out of the test's log.
func (op *operator) isNew(text string) bool {
	defer func() { op.logged[text] = true }()
	return !op.logged[text]
}

// done gives nil if the operator has nothing left to do.
func (op *operator) done(all []advice) error {
	for _, a := range all {
		if a.warns && !op.bearable {
			return errors.New("a warning is left")
		}
	}
	if len(op.mends) > 0 && !op.bearable {
		return errors.New("no hint has led to the cause")
	}
	return op.book.commitEverywhere(op.t.Context(), op.c)
}

func (op *operator) follow(all []advice) {
	for _, a := range all {
		if a.hint == "" { // as in most of PostgreSQL's errors
			task{op, a, nil}.removeCause()
		}
		for _, sentence := range sentencesOf(a.hint) {
			if do, words := lookUpAct(sentence); do != nil {
				do(task{op, a, words})
			}
		}
	}
}

// sentencesOf splits a hint, and drops the full stops.
func sentencesOf(hint string) []string {
	if hint == "" {
		return nil
	}
	return strings.Split(strings.TrimSuffix(hint, "."), ". ")
}

// lookUpAct finds a sentence in operatorActs, and gives the words that stand for its placeholders.
func lookUpAct(sentence string) (do func(task), words []string) {
	placeholders := strings.NewReplacer("<nodes>", `nodes? ([\d,]+)`, "<word>", `(\S+)`, "<command>", `mtmctl ([a-z0-9 -]+?)`, "<sql>", `([A-Z]+ .+?)`)
	for text, do := range operatorActs {
		if found := regexp.MustCompile("^" + placeholders.Replace(regexp.QuoteMeta(text)) + "$").FindStringSubmatch(sentence); found != nil {
			return do, found[1:]
		}
	}
	return nil, nil
}

func logSizes(c *testcluster.Cluster) map[string]int64 {
	sizes := map[string]int64{}
	for _, n := range c.Nodes() {
		i := n.Info()
		for _, path := range []string{i.MtmdLog, i.PgLog} {
			if file, err := os.Stat(path); err == nil {
				sizes[path] = file.Size()
			}
		}
	}
	return sizes
}
