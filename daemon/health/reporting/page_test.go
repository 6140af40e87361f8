package reporting

import (
	"context"
	"encoding/json"
	"html"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/admin/overview"
)

func serve(t *testing.T, o overview.Overview, method, path string) *httptest.ResponseRecorder {
	mux := http.NewServeMux()
	handlePage(mux, 1, func(context.Context) overview.Overview { return o })
	answer := httptest.NewRecorder()
	mux.ServeHTTP(answer, httptest.NewRequestWithContext(t.Context(), method, path, nil))
	return answer
}

func TestTextStaysText(t *testing.T) {
	const odd = `"><script>alert(1)</script>`
	o := overview.Overview{
		Cluster: odd, Health: odd,
		Nodes: []overview.Node{
			{ID: 1, Name: odd, Address: odd, Status: odd, Version: odd, Postgres: &overview.Postgres{Version: odd}, Latency: []overview.Phase{{Name: odd, Count: 1}}},
			{ID: 2, Name: "left\u202eright", Databases: []overview.Database{{Name: odd}}},
		},
		Links:    []overview.Link{{From: 1, To: 2, Error: odd}},
		Referee:  &overview.Referee{Name: odd, Address: odd, Status: odd, Version: odd},
		Warnings: []overview.Warning{{Severity: odd, Message: odd, Hint: odd}},
		Events:   []overview.Event{{Kind: odd, Severity: odd, Message: odd}},
	}
	answer := serve(t, o, http.MethodGet, "/")
	require.Equal(t, http.StatusOK, answer.Code, answer.Body.String())
	require.NotContains(t, answer.Body.String(), "<script")
	require.Contains(t, answer.Body.String(), "<td>"+html.EscapeString(odd)+"</td>")
	require.Contains(t, answer.Body.String(), `left\u202eright`)
	require.True(t, strings.HasPrefix(answer.Header().Get("Content-Security-Policy"), "default-src 'none';"))
}

func TestPageShowsLagLinksAndLatency(t *testing.T) {
	now := time.Unix(1000, 0)
	o := overview.Overview{
		Time: now, Leader: 1,
		Nodes: []overview.Node{
			{ID: 1, Status: "online", Serving: true, Member: true, Lag: &overview.Lag{}, Latency: []overview.Phase{{Name: "votes", Count: 9, P50: 0.0021, P99: 0.25}}},
			{ID: 2, Status: "catchup", Lag: &overview.Lag{Donor: 1, Bytes: 48 << 20, SecondsLeft: 12}, Databases: []overview.Database{{Name: "crm", Committed: 71, Failed: 3}}},
			{ID: 3, Status: overview.Unreachable, LastSeen: new(now.Add(-5 * time.Minute))},
		},
		Links: []overview.Link{{From: 1, To: 2, Up: true, RTT: 0.0004}, {From: 1, To: 3, Error: "connection refused"}},
	}
	body := serve(t, o, http.MethodGet, "/").Body.String()
	for _, want := range []string{
		"1 of 3 nodes serve", "member, leader", `"badge warning">catchup`, `"badge critical">unreachable`, "48 MB, about 12 s left", "5 min ago",
		"0.4 ms", `title="connection refused">down`, `>2.1</td><td class="faint">250<`, `http-equiv="refresh"`,
		`crm</th><td colspan="2" class="faint">–</td><td>71</td><td class="faint">3</td>`,
	} {
		require.Contains(t, body, want)
	}
	require.NotContains(t, serve(t, o, http.MethodGet, "/?refresh=off").Body.String(), `http-equiv="refresh"`)

	var decoded overview.Overview
	require.NoError(t, json.NewDecoder(serve(t, o, http.MethodGet, "/cluster").Body).Decode(&decoded))
	require.Equal(t, o.Links, decoded.Links)
}

func TestPageIsReadOnlyAndNeedsNoCluster(t *testing.T) {
	require.Equal(t, http.StatusOK, serve(t, overview.Overview{}, http.MethodGet, "/").Code)
	require.Equal(t, http.StatusMethodNotAllowed, serve(t, overview.Overview{}, http.MethodPost, "/").Code)
	require.Equal(t, http.StatusNotFound, serve(t, overview.Overview{}, http.MethodGet, "/other").Code)
}
