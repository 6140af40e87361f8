package adminserver

import (
	"context"
	"encoding/json"
	"errors"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/sql/channel"
)

func startJobs(t *testing.T) *jobs {
	j := newJobs(&Service{cfg: Config{NodeID: 1}})
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- j.Run(ctx) }()
	t.Cleanup(func() { cancel(); require.ErrorIs(t, <-done, context.Canceled) })
	return j
}

// TestJobThatNobodyFollowsIsEnded, and then there is room for another. Its session can tell what became of it, others cannot.
func TestJobThatNobodyFollowsIsEnded(t *testing.T) {
	j := startJobs(t)
	j.wait = 50 * time.Millisecond
	ended := make(chan error, 1)
	block := func(ctx context.Context, tell func(string)) (string, error) {
		tell("halfway")
		<-ctx.Done()
		ended <- context.Cause(ctx)
		return "", &mtm.Error{Code: "55000", Msg: "été", Detail: "naïve 😀", Hint: "h", Err: context.Cause(ctx)}
	}
	require.Nil(t, j.begin(7, block))
	require.Equal(t, "55006", j.begin(8, block).Code)
	_, failure := j.progress(8)
	require.Equal(t, "55000", failure.Code)
	require.ErrorContains(t, <-ended, "has ended or was cancelled")
	follow := func(pid int32) (state channel.JobState, failure *mtm.Error) {
		for !state.Done && failure == nil {
			state, failure = j.progress(pid)
		}
		return state, failure
	}
	_, failure = follow(7)
	require.Equal(t, []string{"55000", "été", "naïve 😀", "h"}, []string{failure.Code, failure.Msg, failure.Detail, failure.Hint})
	require.Nil(t, j.begin(8, func(context.Context, func(string)) (string, error) { return "5", nil }))
	state, failure := follow(8)
	require.Nil(t, failure)
	require.Equal(t, "5", state.Text)
}

func TestArgumentsAreBounded(t *testing.T) {
	svc := New(Config{})
	refused := func(kind channel.Kind, argument string) string {
		_, failure := svc.Answer(t.Context(), channel.Request{Kind: kind, Argument: json.RawMessage(argument)})
		require.Equal(t, "22023", failure.Code, argument)
		return failure.Msg
	}
	require.Contains(t, refused(channel.AddNode, strconv.Quote("4="+strings.Repeat("x", maxArgument)+":1")), "too long")
	for _, bad := range []string{"", "4", "=", "0=h:1", "x=h:1", "4=h", "4=:1", "4=h:0", "4=h:70000"} {
		refused(channel.AddNode, strconv.Quote(bad))
	}
	for _, bad := range []string{`"x"`, "0", "17", "257"} {
		refused(channel.DropNode, bad)
	}
}

func TestReportOfAPlainError(t *testing.T) {
	require.Equal(t, &mtm.Error{Code: "55000", Msg: "no"}, failureOf(errors.New("no")))
}
