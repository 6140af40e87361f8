package overview

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestSlowAndKeptOutNodesAreNamedOnce(t *testing.T) {
	const (
		slow      = `"slow": [{"node": 2, "text": "420 ms"}]`
		rest      = without3 + `, "connected": [1,2,3]`
		convicted = rest + `, "kept_out": [{"node": 3, "reason": "slow", "seconds_left": 7, "slow": {"text": "420 ms"}}]`
		lost      = rest + `, "kept_out": [{"node": 3, "reason": "repeated_losses", "seconds_left": 8}]`
		follows   = rest + `, "status": "catchup", "donor": 1`
		knows     = follows + `, "kept_out": [{"node": 3, "seconds_left": 6}], "problems": [{"severity": "warning", "code": "kept_out"}]`
		referee   = `"referee": {"address": "r:1", "reachable": true}, `
	)
	for want, answers := range map[string][]Answer{
		"node 2: it is slow.*420 ms.*= never":              {says(1, slow), says(2, slow), says(3, "")},
		"node 2: it is slow.*no majority":                  {says(1, pair+slow), says(2, pair+slow)},
		"node 2: it is slow.*= always":                     {says(1, pair+referee+slow), says(2, pair+slow)},
		"node 3: .*was slow: 420 ms; it may return in 8 s": {says(1, lost), says(2, convicted), says(3, knows)},
		"node 3: .*because it was lost repeatedly":         {says(1, rest), says(2, lost), says(3, follows)},
		"node 3: .*slow, faulty or lost repeatedly.*6 s":   {says(1, rest), says(2, rest), says(3, knows)},
		"node 3: it is catching up":                        {says(1, rest), says(2, rest), says(3, follows+`, "gen_num": 4, `+slow)},
		"node 3: .*cannot be asked.*\nnode 3: .*420 ms":    {says(1, convicted), says(2, convicted), silent(3, errRefused)},
	} {
		o := Compute(answers, time.Now())
		var lines []string
		for _, w := range o.Warnings {
			lines = append(lines, w.String()+" "+w.Hint)
		}
		require.Regexp(t, "^"+want+".*$", strings.Join(lines, "\n"))
		require.Equal(t, Warn, o.Health)
	}
}

func TestOnlySmallCommitsThatHangBecomeCritical(t *testing.T) {
	require.Equal(t, Warn, Hang{Seconds: 2}.Warning().Severity)
	require.Equal(t, Critical, Hang{Seconds: hangCritical}.Warning().Severity)
	require.Equal(t, Warn, Hang{Seconds: hangCritical, Large: true}.Warning().Severity)
}
