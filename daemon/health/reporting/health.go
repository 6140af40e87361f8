package reporting

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"slices"

	"mtm/admin/overview"
)

// checks are the routes for load balancers. Each answers 200 if the node serves, is not quarantined, and its function agrees, else 503.
var checks = map[string]func(*Reporter) bool{
	"/healthz": func(*Reporter) bool { return true },
	"/primary": func(rep *Reporter) bool { return rep.cfg.Primary() },
	"/replica": func(rep *Reporter) bool { return !rep.cfg.Primary() },
}

// RunHealth answers only /livez and the checks, each with one word, until ctx ends. current gives nil while the process runs no daemon.
func RunHealth(ctx context.Context, l net.Listener, current func() *Reporter) error {
	mux := http.NewServeMux()
	handleHealth(mux, current, false)
	return serveHTTP(ctx, l, mux)
}

// handleHealth adds those routes, for the methods that Patroni's have; HAProxy sends OPTIONS by default. detailed: /primary and /replica
// have the body of /status.
func handleHealth(mux *http.ServeMux, current func() *Reporter, detailed bool) {
	handle := func(path string, h http.HandlerFunc) {
		mux.Handle("GET "+path, h)
		mux.Handle("OPTIONS "+path, h)
	}
	// A restart helps no node that lacks a majority or is catching up, so this asks nothing of the cluster.
	handle("/livez", func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "alive\n") })
	for path, agrees := range checks {
		handle(path, func(w http.ResponseWriter, _ *http.Request) {
			rep := current()
			if rep == nil {
				http.Error(w, "starting", http.StatusServiceUnavailable)
				return
			}
			report, code := rep.publicReport(), http.StatusOK
			unfit := rep.unfitWord(report)
			if !agrees(rep) || !rep.serves(report) || unfit != "" {
				code = http.StatusServiceUnavailable
			}
			if detailed && path != "/healthz" {
				writeReport(w, code, report)
				return
			}
			w.WriteHeader(code)
			_, _ = io.WriteString(w, cmp.Or(report.Drain, unfit, loginWord(report), report.Status)+"\n")
		})
	}
}

// unfitWord is empty unless other nodes would serve this one's clients better.
func (rep *Reporter) unfitWord(r Report) string {
	if r.Damage == overview.Quarantined {
		return string(r.Damage)
	}
	if rep.cfg.Full != nil {
		if full, minority := rep.cfg.Full(); minority && full.Has(rep.cfg.NodeID) {
			return string(overview.CodeDiskSpace)
		}
	}
	return ""
}

// loginWord is empty unless the node takes no login.
func loginWord(r Report) string {
	if takesNoLogin(r.Problems) {
		return string(overview.CodeNoLogin)
	}
	return ""
}

func takesNoLogin(problems []overview.Warning) bool {
	return slices.ContainsFunc(problems, func(w overview.Warning) bool { return w.Code == overview.CodeNoLogin })
}

// publicReport is for callers that are not authenticated, who could try passwords against the digests of roles.
func (rep *Reporter) publicReport() Report {
	report := rep.Report()
	report.Shared = nil
	return report
}

func writeReport(w http.ResponseWriter, code int, report Report) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(report)
}
