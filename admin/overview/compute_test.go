package overview

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
	"unicode"

	"github.com/stretchr/testify/require"
)

var errRefused = errors.New("dial tcp: connect: connection refused")

func address(id int) string { return fmt.Sprintf("db%d:7433", id) }

// says is the answer of a node that is online with nodes 1 to 3, but for the JSON members in changes.
func says(id int, changes string) Answer {
	text := fmt.Sprintf(`{"node_id": %d, "cluster": "shop", "status": "online", "gen_num": 4, "gen_members": [1,2,3], "gen_members_online": [1,2,3],
		"gen_configured": [1,2,3], "connected": [1,2,3], "postgres": {"up": true}, "public_errors": true`, id)
	if changes != "" {
		text += "," + changes
	}
	return Answer{Target: Target{ID: id, Address: address(id)}, Status: json.RawMessage(text + "}")}
}

func silent(id int, err error) Answer {
	return Answer{Target: Target{ID: id, Address: address(id)}, Err: err}
}

const (
	without3 = `"gen_num": 5, "gen_members": [1,2], "gen_members_online": [1,2], "connected": [1,2]`
	alone1   = `"status": "isolated", "connected": [1]`
	pair     = `"gen_members": [1,2], "gen_configured": [1,2], `
)

func shared(user, roles string) string {
	return fmt.Sprintf(`"shared": {"user": %q, "digests": {"roles": %q}}`, user, roles)
}

func TestWarningsNameTheCause(t *testing.T) {
	rest := func(third Answer, view string) []Answer {
		changes := without3 + `, "peers": [{"id": 3, "address": "db3:7433"` + view + `}]`
		return []Answer{says(1, changes), says(2, changes), third}
	}
	problem := func(code Code) Answer {
		return says(3, `"status": "isolated", "connected": [3], "problems": [{"severity": "warning", "code": "`+string(code)+`", "message": "why"}]`)
	}
	expired := errors.New(`desc = "handshake failed: cert: certificate of \"node-3\": x509: certificate has expired" (is it running?)`)
	for name, c := range map[string]struct {
		answers []Answer
		health  Severity
		codes   []Code
		first   string
	}{
		"well":           {[]Answer{says(1, ""), says(2, ""), says(3, "")}, OK, nil, ""},
		"postgres down":  {rest(problem(CodePostgresDown), ""), Warn, []Code{CodePostgresDown}, "node 3: why"},
		"too far behind": {rest(problem(CodeTooFarBehind), ""), Warn, []Code{CodeTooFarBehind}, "node 3: why"},
		"drained":        {rest(problem(CodeDraining), ""), Warn, []Code{CodeDraining}, "node 3: why"},
		"awaits reinit": {rest(Answer{Status: json.RawMessage(`{"node_id": 3, "cluster": "shop", "status": "disabled", "detail": "older copy"}`)}, ""),
			Warn, []Code{CodeNotServing}, "node 3: older copy"},
		"killed":                  {rest(silent(3, errRefused), ""), Warn, []Code{CodeUnreachable}, "mtmd is not running"},
		"hangs":                   {rest(silent(3, context.DeadlineExceeded), ""), Warn, []Code{CodeUnreachable}, "no answer in time"},
		"stopped":                 {rest(silent(3, errRefused), `, "exit": {"age_seconds": 300}`), Warn, []Code{CodeMtmdStopped}, "stopped 5 min ago"},
		"failed":                  {rest(silent(3, errRefused), `, "exit": {"error": "older copy"}`), Warn, []Code{CodeMtmdFailed}, "0 s ago: older copy"},
		"expired":                 {rest(silent(3, expired), `, "exit": {}`), Critical, []Code{CodeTLSRefused}, `"node-3": x509: certificate has expired)`},
		"expired, links still up": {[]Answer{says(1, ""), says(2, ""), silent(3, expired)}, Critical, []Code{CodeTLSRefused}, "connected to nodes 1,2"},
		"not TLS at all":          {rest(silent(3, errors.New("tls: first record does not look like a TLS handshake")), ""), Warn, []Code{CodeUnreachable}, "first record"},
		"dropped": {[]Answer{says(1, without3+`, "gen_configured": [1,2]`), says(2, without3+`, "gen_configured": [1,2]`), silent(3, errRefused)},
			OK, []Code{CodeDropped}, "not one of the cluster's nodes"},
		"cut link": {[]Answer{says(1, without3), says(2, without3+`, "connected": [1,2,3]`), says(3, `"status": "catchup", "donor": 2, "connected": [2,3]`)},
			Warn, []Code{CodeLinkDown, CodeRecovering}, "between nodes 1 and 3"},
		"no majority": {[]Answer{says(1, alone1), silent(2, errRefused), problem(CodePostgresDown)},
			Critical, []Code{CodeNoWrites, CodeUnreachable, CodePostgresDown}, "only node 1 can take part"},
		"paused": {[]Answer{says(1, `"status": "isolated", "connected": [1,2], "paused": true`), says(2, `"status": "isolated", "connected": [1,2]`), silent(3, errRefused)},
			Critical, []Code{CodeNoWrites, CodeUnreachable, CodePaused}, "paused, so the cluster cannot continue without node 3"},
		"no referee": {[]Answer{says(1, pair+alone1+`, "referee": {"address": "db3:7433"}`), silent(2, errRefused)},
			Critical, []Code{CodeNoWrites, CodeUnreachable, CodeRefereeDown}, "neither the other node nor the referee"},
		"nobody":         {[]Answer{silent(0, errRefused)}, Critical, []Code{CodeNoWrites, CodeUnreachable}, "no node answers"},
		"old doubt":      {[]Answer{says(1, `"in_doubt_list": [{"age_seconds": 61}]`), says(2, ""), says(3, "")}, Critical, []Code{CodeInDoubt}, "in doubt"},
		"mixed versions": {[]Answer{says(1, `"version": "a"`), says(2, `"version": "b"`), says(3, "")}, OK, []Code{CodeVersions}, "a, b"},
		"other cluster":  {[]Answer{says(1, ""), says(2, ""), says(3, `"cluster": "test"`)}, Warn, []Code{CodeOtherCluster}, `cluster "test"`},
		"drift": {
			[]Answer{says(1, shared("mtm", "a")), says(2, shared("mtm", "b")), says(3, shared("mtm", "a"))}, Warn, []Code{CodeDrift}, "roles: nodes 1,3 against node 2",
		},
		"no drift is known": {[]Answer{says(1, shared("mtm", "a")), says(2, ""), says(3, shared("postgres", "b"))}, OK, nil, ""},
	} {
		t.Run(name, func(t *testing.T) {
			o := Compute(c.answers, time.Now())
			var codes []Code
			for _, w := range o.Warnings {
				codes = append(codes, w.Code)
			}
			require.Equal(t, c.codes, codes, "%v", o.Warnings)
			require.Equal(t, c.health, o.Health)
			if c.first != "" {
				require.Contains(t, o.Warnings[0].String(), c.first)
			}
		})
	}
}

func TestTheCauseOfAWarningIsPassedOnIfTheNodeSendsOne(t *testing.T) {
	const problem = `"problems": [{"severity": "warning", "code": "configuration", "message": "m"%s}]`
	o := Compute([]Answer{says(1, fmt.Sprintf(problem, `, "cause": "of_a_later_release"`)), says(2, fmt.Sprintf(problem, "")), says(3, "")}, time.Now())
	text, err := json.Marshal(o.Warnings)
	require.NoError(t, err)
	require.JSONEq(t, `[{"severity": "warning", "code": "configuration", "cause": "of_a_later_release", "node": 1, "message": "m"},
		{"severity": "warning", "code": "configuration", "node": 2, "message": "m"}]`, string(text))
}

func TestLastSeenIsTheLatestOfAllNodes(t *testing.T) {
	now := time.Now()
	view := func(seconds int) string {
		return fmt.Sprintf(`%s, "peers": [{"id": 3, "address": "db3:7433", "silent_seconds": %d}]`, without3, seconds)
	}
	unnumbered := Answer{Target: Target{Address: address(3)}, Err: errRefused}
	o := Compute([]Answer{unnumbered, says(1, view(90)), says(2, view(30))}, now)
	require.Len(t, o.Nodes, 3)
	require.Equal(t, Node{ID: 3, Name: "db3", Address: address(3), Status: Unreachable, LastSeen: new(now.Add(-30 * time.Second))}, o.Nodes[2])
}

func TestGatherAsksEveryNodeOnce(t *testing.T) {
	const knows = `"referee": {"address": "judge:7433"}, "peers": [{"id": 1, "address": "inside:1"}, {"id": 2, "address": "db2:7433"}, {"id": 3, "address": "db3:7433"}]`
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	answers := Gather(ctx, []Target{{ID: 3, Address: address(3)}, {ID: 1, Address: address(1)}}, func(ctx context.Context, to Target) (json.RawMessage, error) {
		switch {
		case to.Referee:
			cancel()
			return json.RawMessage(`{"status": "idle"}`), nil
		case to.ID == 3: // it answers only after the referee was found
			<-ctx.Done()
			return nil, ctx.Err()
		}
		return says(to.ID, knows).Status, nil
	})
	var asked []string
	for _, a := range answers {
		asked = append(asked, a.Address)
	}
	require.Equal(t, []string{"db3:7433", "db1:7433", "db2:7433", "judge:7433"}, asked)
	require.Equal(t, "idle", Compute(answers, time.Now()).Referee.Status)
}

func TestAddEventsListsEachGenerationOnce(t *testing.T) {
	at := func(s int64) time.Time { return time.Unix(s, 0) }
	var o Overview
	o.AddEvents([]Event{
		{Node: 1, Time: at(1), Generation: &Generation{Num: 1}}, {Node: 1, Time: at(5), Generation: &Generation{Num: 2}},
		{Node: 2, Time: at(4), Generation: &Generation{Num: 2}}, {Node: 2, Time: at(6)},
	}, 2)
	require.Equal(t, []GenerationStart{{Generation{Num: 2}, at(4)}, {Generation{Num: 1}, at(1)}}, o.Generations)
	require.Equal(t, []time.Time{at(6), at(5)}, []time.Time{o.Events[0].Time, o.Events[1].Time})
	require.Len(t, o.Events, 2)
}

func TestPrintable(t *testing.T) {
	require.Equal(t, `Größe 表 \x1b[2J a b \u202e\u009b`+"\uFFFD", Printable("Größe 表 \x1b[2J a\nb\t\u202e\u009b\xff"))
}

func TestPlain(t *testing.T) {
	for wrapped, want := range map[string]string{
		"rpc error: code = FailedPrecondition desc = dmq: the node is temporarily unavailable":                 "the other node is drained, or its PostgreSQL is unavailable",
		`at db1: connection error: desc = "transport: Error while dialing: dial \"db1\": refused" (is it up?)`: `at db1: dial "db1": refused (is it up?)`,
	} {
		require.Equal(t, want, Plain(wrapped))
	}
}

func FuzzCompute(f *testing.F) {
	f.Add(string(says(1, "").Status), string(says(2, pair+`"status": "disabled", "referee": {}`).Status))
	f.Add(`null`, `{"node_id": -1, "problems": [{"severity": "new", "message": "\u001b"}]}`)
	f.Fuzz(func(t *testing.T, a, b string) {
		o := Compute([]Answer{{Status: json.RawMessage(a)}, {Status: json.RawMessage(b)}}, time.Now())
		if len(o.Serving()) == 0 {
			require.Equal(t, Critical, o.Health)
		}
		for _, w := range o.Warnings {
			require.False(t, strings.ContainsFunc(Printable(w.String()), unicode.IsControl))
		}
	})
}

func TestAForcedQuorumIsNamedOnlyIfAMajorityMayBeLost(t *testing.T) {
	stopped := func(id int, code Code) Answer {
		return says(id, `"status": "disabled", "connected": [], "problems": [{"severity": "warning", "code": "`+string(code)+`", "message": "why"}]`)
	}
	gone := context.DeadlineExceeded
	for name, c := range map[string]struct {
		second, third Answer
		named         bool
	}{
		"no slots":            {stopped(2, CodeNoSlot), stopped(3, CodeNoSlot), false},
		"no PostgreSQL":       {stopped(2, CodePostgresDown), stopped(3, CodePostgresDown), false},
		"no mtmd":             {silent(2, errRefused), silent(3, errRefused), false},
		"one machine is gone": {stopped(2, CodeNoSlot), silent(3, gone), false},
		"two are gone":        {silent(2, gone), silent(3, gone), true},
		"one is empty":        {stopped(2, CodeNotInCluster), silent(3, gone), true},
	} {
		w := Compute([]Answer{says(1, alone1), c.second, c.third}, time.Now()).Warnings[0]
		require.Equal(t, CodeNoWrites, w.Code, name)
		require.Equal(t, c.named, strings.Contains(w.Hint, "force-quorum"), name)
	}
}
