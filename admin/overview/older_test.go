package overview

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/proto"
)

func TestAnOlderNodeIsNamed(t *testing.T) {
	const refusal = `"error": "dmq: node 3 ` + proto.TooOld + `"`
	sees := func(peer string) string { return `"peers": [{"id": ` + peer + `, ` + refusal + `}]` }
	for name, c := range map[string]struct {
		first, third Answer
		older        []int
	}{
		"by its version":         {says(1, ""), says(3, `"version": "0.6.0"`), []int{3}},
		"by its status":          {says(1, ""), says(3, `"public_errors": false, "postgres": null`), []int{3}},
		"by a peer's refusal":    {says(1, sees("3")), says(3, ""), []int{3}},
		"by its own error":       {says(1, ""), says(3, sees("1")), []int{3}},
		"although it is silent":  {says(1, sees("3")), silent(3, errRefused), []int{3}},
		"not the last release":   {says(1, `"version": "0.10.0"`), says(3, `"version": "0.7.0"`), nil},
		"not a build after 0.6":  {says(1, ""), says(3, `"version": "0.6.0+git20270101.0c813dcc"`), nil},
		"not one that stands by": {says(1, ""), Answer{Status: []byte(`{"node_id": 3, "cluster": "shop", "status": "disabled", "detail": "why"}`)}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			var older []int
			warnings := Compute([]Answer{c.first, says(2, ""), c.third}, time.Now()).Warnings
			for _, w := range slices.DeleteFunc(warnings, func(w Warning) bool { return w.Code != CodeOlderNode }) {
				older = append(older, w.Node)
				require.Contains(t, w.Message, "stop mtmd on all nodes")
			}
			require.Equal(t, c.older, older)
		})
	}
}

func TestARefusedLinkIsBlamedOnTheReleaseAlone(t *testing.T) {
	const others = `"gen_num": 5, "gen_members": [2,3], "connected": [2,3]`
	refusal := func(id string) string { return `{"id": ` + id + `, "error": "node ` + id + ` ` + proto.TooOld + `"}` }
	upgraded := says(1, `"status": "disabled", "connected": [1], "peers": [`+refusal("2")+`,`+refusal("3")+`]`)
	var codes []Code
	for _, w := range Compute([]Answer{upgraded, says(2, others), says(3, others)}, time.Now()).Warnings {
		codes = append(codes, w.Code)
	}
	require.Equal(t, []Code{CodeOlderNode, CodeOlderNode, CodeNotServing}, codes)
}

func TestAStatusThatIsNotMarkedPublicLosesItsValues(t *testing.T) {
	const text = "it fails, for 5 s: ERROR: secret (SQLSTATE 22012)"
	status, events := Public([]byte(`{"node_id": 3, "gen_num": 18446744073709551615, "detail": "` + text + `", "problems": [{"message": "` + text + `"}]}`))
	require.False(t, events)
	require.NotContains(t, string(status), "secret")
	require.Contains(t, string(status), `"gen_num":18446744073709551615`)
	require.Contains(t, string(status), "division_by_zero")
}
