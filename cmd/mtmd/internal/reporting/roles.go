package reporting

import (
	"encoding/json"
	"net/http"
)

// handleRoles adds /primary and /replica, for load balancers: 200 if the node serves in that role, else 503, with the status as the
// body. They answer the methods that Patroni's do; HAProxy sends OPTIONS by default.
func (rep *Reporter) handleRoles(mux *http.ServeMux) {
	for path, primary := range map[string]bool{"/primary": true, "/replica": false} {
		handle := func(w http.ResponseWriter, _ *http.Request) {
			report := rep.Report()
			w.Header().Set("Content-Type", "application/json")
			if rep.cfg.Primary() != primary || !rep.serves(report) {
				w.WriteHeader(http.StatusServiceUnavailable)
			}
			_ = json.NewEncoder(w).Encode(report)
		}
		mux.HandleFunc("GET "+path, handle)
		mux.HandleFunc("OPTIONS "+path, handle)
	}
}
