package main

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestReportOfGoTPC(t *testing.T) {
	const report = `[10:00:01] execute run failed, err exec UPDATE customer SET c_balance = c_balance - ?,
	c_payment_cnt = c_payment_cnt + 1 failed pq: could not commit on all nodes of the cluster
[10:00:02] execute run failed, err ping-based connection refresh failed
Finished
[Summary] NEW_ORDER - Takes(s): 4.8, Count: 99, TPM: 1231.2, Sum(ms): 4948.1
[Summary] PAYMENT - Takes(s): 4.9, Count: 81, TPM: 989.7, Sum(ms): 2751.2
[Summary] PAYMENT_ERR - Takes(s): 4.9, Count: 1, TPM: 12.2, Sum(ms): 29.3
tpmC: 1231.2, tpmTotal: 2636.8, efficiency: 4786.9%`
	got, err := parseTPCCRun(report)
	require.NoError(t, err)
	require.Equal(t, sample{count: 180, failed: 2}, got)
	_, err = parseTPCCRun("failed to ping db")
	require.ErrorContains(t, err, "did not finish")
}

func TestConsistencyCheckOfGoTPC(t *testing.T) {
	const begin, fault = "begin to check warehouse 1 at condition 3.3.2.1\n", "execute check failed, err check warehouse 1 at condition 3.3.2.1 failed"
	faults, err := parseTPCCCheck(begin + "Finished")
	require.NoError(t, err)
	require.Empty(t, faults)
	faults, err = parseTPCCCheck(begin + fault + "\nFinished")
	require.NoError(t, err)
	require.Equal(t, []string{fault}, faults)
	for _, incomplete := range []string{begin, "Finished"} {
		_, err := parseTPCCCheck(incomplete)
		require.ErrorContains(t, err, "did not check")
	}
}
