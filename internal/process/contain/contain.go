// Package contain lets a panic end one background job, one operator's call or one client's session, instead of mtmd.
//
// A panic is contained only if it arises under a Guard, and has passed neither through Critical nor through any of mtm's packages but the safe ones.
// So a panic in the commit path ends the process even if a job has called into it, and the journal then recovers the node.
// A goroutine that a job starts with Group passes its panic on to the job. A panic in any other goroutine ends the process.
package contain

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
)

// safe has the packages that a panic may leave at any point. They release their locks by defer or hold them over assignments only, and
// no commit depends on what they keep in memory. An entry that ends with a slash stands for all below it.
var safe = []string{
	"mtm/internal/mtm", "mtm/internal/compare/", "mtm/internal/contract/", "mtm/internal/pg/", "mtm/internal/process/", "mtm/internal/text/",
	"mtm/internal/network/remote", "mtm/internal/network/socket",
	"mtm/proto/mtmpb", "mtm/sql/channel", "mtm/sql/obstacle", "mtm/sql/schema", "mtm/logrep/rowsync",
	"mtm/daemon/adminserver", "mtm/daemon/health/", "mtm/admin", "mtm/admin/", "mtm/daemon/locking/lockwatch",
	"mtm/daemon/disks", "mtm/daemon/events", "mtm/daemon/fault", "mtm/daemon/serverconf",
	// A session's state is dropped after a panic (sql/gateway/panics.go). The features that hold cluster-wide locks or subscriptions are not here.
	"mtm/sql/statement", gateway, gateway + "/hba", inGateway + "backend", inGateway + "graph", inGateway + "login", inGateway + "patience",
	inGateway + "plan", inGateway + "procedure", inGateway + "relay", inGateway + "reply", inGateway + "session", inGateway + "wire",
	inGateway + "feature/ddl",
}

// safeTypes has the beginnings of the names of safe methods, in packages that are not safe as a whole.
var safeTypes = []string{
	inGateway + "catalog.(*Snapshot).", // a copy of the catalogs, which no reader changes
	feature + "(*Statistics).", feature + "(*Virtual).", feature + "Hide.", feature + "OneNode.", feature + "Untrack.",
}

const (
	gateway   = "mtm/sql/gateway"
	inGateway = gateway + "/internal/"
	feature   = inGateway + "feature."
)

// Critical runs f, whose panic no Guard outside of it contains.
func Critical(f func()) { f() }

// ErrPanic is the error of a call that has panicked. It leaves out the panic's value, which may quote users' data.
var ErrPanic = errors.New("internal error in mtmd: the node's log has the details; please report it")

// Guard contains panics, and remembers the jobs that they have ended. A nil Guard contains nothing.
type Guard struct {
	log *slog.Logger

	mu    sync.Mutex
	ended []string
}

// New makes a Guard that logs each panic with its stack.
func New(log *slog.Logger) *Guard { return &Guard{log: log} }

// Job returns run under the guard. After a panic it returns nil, so that the other parts of the daemon go on.
// name is a noun for operators, such as "the scrub".
func (g *Guard) Job(name string, run func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) (err error) {
		if g.panics("a panic has ended a background job", name, func() { err = run(ctx) }) {
			g.mu.Lock()
			defer g.mu.Unlock()
			if !slices.Contains(g.ended, name) {
				g.ended = append(g.ended, name)
			}
		}
		return err
	}
}

// Call runs one request, and returns ErrPanic if it panics.
func (g *Guard) Call(name string, run func() error) (err error) {
	if g.panics("a panic has ended a call", name, func() { err = run() }) {
		return ErrPanic
	}
	return err
}

// Session runs a step of a client's session, and reports whether it has panicked.
func (g *Guard) Session(run func()) (panicked bool) {
	return g.panics("a panic has ended a client's session", "the gateway", run)
}

// Ended returns the names of the jobs that have panicked.
func (g *Guard) Ended() []string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Clone(g.ended)
}

func (g *Guard) panics(message, name string, run func()) bool {
	if g == nil {
		run()
		return false
	}
	p := try(run)
	if p != nil {
		g.log.Error(message, "job", name, "panic", fmt.Sprint(p.value), "stack", p.stack)
	}
	return p != nil
}

// caught is a panic, with the stack on which it arose.
type caught struct {
	value any
	stack string
}

// Error is what the runtime prints if no Guard catches it again.
func (p *caught) Error() string { return fmt.Sprintf("%v\n\n%s", p.value, p.stack) }

// try returns the panic of run, if it can be contained.
func try(run func()) (p *caught) {
	returned := false
	defer func() {
		if returned || !stackIsSafe() {
			return
		}
		switch value := recover().(type) {
		case nil: // runtime.Goexit
		case *caught:
			p = value
		default:
			p = &caught{value, string(debug.Stack())}
		}
	}()
	run()
	returned = true
	return nil
}

// stackIsSafe examines the calls between a panic and the nearest try. A stack of over 1000 calls is not safe.
func stackIsSafe() bool {
	callers := make([]uintptr, 1000)
	frames := runtime.CallersFrames(callers[:runtime.Callers(0, callers)])
	for more := true; more; {
		var frame runtime.Frame
		if frame, more = frames.Next(); frame.Function == "mtm/internal/process/contain.try" {
			return true
		}
		path, _, _ := strings.Cut(frame.Function, ".") // mtm's own paths have no dot
		listed := func(entry string) bool {
			return path == entry || strings.HasSuffix(entry, "/") && strings.HasPrefix(path, entry)
		}
		method := func(prefix string) bool { return strings.HasPrefix(frame.Function, prefix) }
		unlisted := strings.HasPrefix(path, "mtm/") && !slices.ContainsFunc(safe, listed) && !slices.ContainsFunc(safeTypes, method)
		if unlisted || frame.Function == "mtm/internal/process/contain.Critical" {
			break
		}
	}
	return false
}
