package overview

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestDelaysPointToTheCauseThatTheNodeKnows(t *testing.T) {
	answer := func(id int, details string) Answer {
		return Answer{Status: json.RawMessage(fmt.Sprintf(`{"node_id": %d, "status": "online", "public_errors": true, "gen_num": 1, "gen_members": [1, 2],
			"gen_configured": [1, 2], "connected": [1, 2], "postgres": {"up": true}, %s}`, id, details))}
	}
	waiting := answer(1, `"hang": {"waits_for": [2]}, "slow": [{"node": 2, "symptom": "journal"}],
		"problems": [{"severity": "warning", "code": "commits_hang", "message": "commits hang", "hint": "Guess."}]`)

	all := Compute([]Answer{waiting, answer(2, `"problems": []`)}, time.Now()).Warnings
	require.Len(t, all, 2)
	require.Contains(t, all[0].Hint, "Check the disk of its data_dir.")
	require.Equal(t, "Guess.", all[1].Hint)

	all = Compute([]Answer{waiting, answer(2, `"problems": [{"severity": "warning", "code": "standby_wait", "message": "s1 hangs"}]`)}, time.Now()).Warnings
	require.Len(t, all, 3)
	require.Equal(t, CodeStandby, all[0].Code)
	require.Contains(t, all[1].Hint, "The warning standby_wait of node 2")
	require.Equal(t, "commits hang; node 2: s1 hangs", all[2].Message)
	require.Contains(t, all[2].Hint, "The warning standby_wait of node 2")
}
