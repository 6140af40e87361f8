package gateway

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAMissingFieldIsNamed(t *testing.T) {
	conf := (&harness{fake: &fakeCommits{}}).config()
	conf.Router, conf.Teller, conf.Deals, conf.RetryAutocommit = nil, nil, nil, 0
	_, err := New(conf)
	require.EqualError(t, err, "gateway.Config lacks Teller, Router, Deals")
	_, err = NewDatabase(conf.DatabaseConfig)
	require.EqualError(t, err, "gateway.DatabaseConfig lacks Teller")
}
