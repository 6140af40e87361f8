package scenario

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/stretchr/testify/require"

	"mtm/admin/overview"
	"mtm/testcluster"
	"mtm/testcluster/devcluster"
)

// place is where an operator who looks finds a fault.
type place string

const (
	onDisks    place = "disks"
	inSpace    place = "free space"
	inLoad     place = "load"
	inNetwork  place = "network"
	inSessions place = "sessions"
)

// task is one sentence of a hint.
type task struct {
	*operator
	advice advice
	words  []string // that stand for the sentence's placeholders
}

func noAct(task) {}

func inOrder(acts ...func(task)) func(task) {
	return func(k task) {
		for _, do := range acts {
			do(k)
		}
	}
}

// lookAt ends a fault that is in one of the places.
func lookAt(places ...place) func(task) {
	return func(k task) {
		if slices.Contains(places, k.place) {
			k.mend(k.advice.node)
		}
	}
}

// onNamedNodes acts on the nodes of the sentence, instead of the warning's node.
func onNamedNodes(do func(task)) func(task) {
	return func(k task) {
		for id := range strings.SplitSeq(k.words[0], ",") {
			k.advice.node, _ = strconv.Atoi(id)
			do(k)
		}
	}
}

func (k task) node() *testcluster.Node { return k.c.Node(k.advice.node) }

// daemon is the mtmd that the warning is about: a node's, or the referee.
func (k task) daemon() (devcluster.NodeInfo, devcluster.What) {
	if k.advice.node == 0 {
		return *k.c.Dev().Info(k.t.Context()).Referee, devcluster.Referee
	}
	return k.node().Info(), devcluster.Mtmd
}

// removeCause works if the message names the cause.
func (k task) removeCause() {
	if k.names(k.advice.message) {
		k.mend(k.advice.node)
	}
}

// readLog ends the fault if the log has named it since it began.
func (k task) readLog(path string) {
	text, err := os.ReadFile(path)
	require.NoError(k.t, err)
	if k.names(string(text[k.logs[path]:])) {
		k.mend(k.advice.node)
	}
}

func (k task) readPostgresLog() { k.readLog(k.node().Info().PgLog) }

func (k task) readMtmdLog() {
	info, _ := k.daemon()
	k.readLog(info.MtmdLog)
}

// start may fail while the fault lasts.
func (k task) start(what devcluster.What) {
	ctx, cancel := context.WithTimeout(k.t.Context(), commitWait)
	defer cancel()
	if err := k.c.Dev().StartNode(ctx, k.advice.node, what); err != nil {
		first, _, _ := strings.Cut(err.Error(), "\n")
		k.t.Log(first)
	}
}

func (k task) startPostgres() { k.start(devcluster.Postgres) }

func (k task) startMtmd() {
	_, what := k.daemon()
	k.start(what)
}

func (k task) restartHungMtmd() {
	if info, what := k.daemon(); info.MtmdPid == 0 || info.Status == overview.Unreachable {
		require.NoError(k.t, k.c.Dev().Kill(k.t.Context(), k.advice.node, what))
		k.start(what)
	}
}

// runCommand runs the sentence's mtmctl as printed.
func (k task) runCommand() {
	out, code := k.mtmctl(strings.Fields(k.words[0])...)
	require.Zero(k.t, code, "mtmctl %s: %s", k.words[0], out)
}

// ask runs the sentence's query when the cluster is back.
func (k task) ask() {
	k.later = append(k.later, k.words[0])
}

// installFiles copies the sentence's files to the directory that all mtmd of a dev cluster read.
func (k task) installFiles() {
	for _, name := range k.words {
		text, err := os.ReadFile(filepath.Join(k.certs, name))
		require.NoError(k.t, err)
		require.NoError(k.t, os.WriteFile(filepath.Join(certDirOf(k.c), name), text, 0o600))
	}
}

// runDirectly runs the sentence's statements on a direct connection.
func (k task) runDirectly() { execAll(k.t, k.node().ConnectPg(), k.words...) }

// continuePostmaster signals the postmaster, and none of its children.
func (k task) continuePostmaster() {
	text, err := os.ReadFile(filepath.Join(k.node().Info().PgData, "postmaster.pid"))
	require.NoError(k.t, err)
	first, _, _ := strings.Cut(string(text), "\n")
	pid, err := strconv.Atoi(first)
	require.NoError(k.t, err)
	require.NoError(k.t, syscall.Kill(pid, syscall.SIGCONT))
}

func (k task) continuePostgres() { k.node().ThawPostgres() }

// dropExpendable may fail at this gateway, and work at the next.
func (k task) dropExpendable() {
	ctx, cancel := context.WithTimeout(k.t.Context(), commitWait)
	defer cancel()
	db, err := logInAs(ctx, k.node(), "app", "psql")
	if err == nil {
		_, err = db.Exec(ctx, "DROP TABLE IF EXISTS expendable")
		_ = db.Close(ctx)
	}
	k.note(err)
}

// commitForgotten commits the users' transactions that the gateway lists as prepared.
func (k task) commitForgotten() {
	ctx, cancel := context.WithTimeout(k.t.Context(), commitWait)
	defer cancel()
	db, err := logInAs(ctx, k.node(), "app", "psql")
	if err != nil {
		k.note(err)
		return
	}
	defer func() { _ = db.Close(ctx) }()
	var statements []string
	k.note(db.QueryRow(ctx, "SELECT array(SELECT format('COMMIT PREPARED %L', gid) FROM pg_prepared_xacts)").Scan(&statements))
	for _, sql := range statements {
		_, err := db.Exec(ctx, sql)
		k.note(err)
	}
}

// note logs the failure of a step, which the operator repeats for as long as the hint is printed.
func (k task) note(err error) {
	if err != nil && k.isNew(err.Error()) {
		k.t.Logf("the operator, on node %d: %v", k.advice.node, err)
	}
}

// lookAtSessions needs the gateway to let the superuser in.
func (k task) lookAtSessions() {
	ctx, cancel := context.WithTimeout(k.t.Context(), commitWait)
	defer cancel()
	db, err := logInAs(ctx, k.node(), "postgres", "mtm_admin")
	if k.note(err); err == nil {
		_ = db.Close(ctx)
		lookAt(inSessions)(k)
	}
}
