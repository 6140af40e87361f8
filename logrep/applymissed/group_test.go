package applymissed

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/logrep/internal/executor"
)

func TestSpilledTransactionsShareAGroup(t *testing.T) {
	jobs := make([]executor.RecoverJob, 4)
	for i := range jobs {
		jobs[i] = executor.RecoverJob{At: uint64(i + 1), Payload: mtm.Payload{Spill: "file", Size: 1 << 20}}
	}
	require.Len(t, (&Recoverer{queue: jobs}).next(groupTxns), 4)
}
