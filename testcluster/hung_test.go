package testcluster

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

// complaints takes what would fail a test.
type complaints struct {
	testing.TB
	said chan string
}

func (c complaints) Errorf(format string, args ...any) { c.said <- fmt.Sprintf(format, args...) }

func TestAHungTestIsEndedAndToldWhy(t *testing.T) {
	t.Parallel()
	c := Start(t, Options{Nodes: 1})
	db := c.Node(1).Connect()
	_, err := db.Exec(t.Context(), "SET application_name = sleeper; BEGIN")
	require.NoError(t, err)
	hung := complaints{t, make(chan string, 1)}
	c.For(hung).endIfHung(0)
	_, err = db.Exec(t.Context(), "SELECT pg_sleep(60)")
	require.Error(t, err)
	require.Regexp(t, `(?s)node 1:.*\| sleeper \|.*"online"`, <-hung.said)
}
