package reply

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAnAsideDoesNotSplitAStagedRow(t *testing.T) {
	var b Buffer
	half := bytes.Repeat([]byte{'D'}, answerLimit)
	b.Stage(true)
	b.Add(half)
	b.Add(half)
	require.True(t, b.Streamed())
	b.AddAside([]byte{'S'})
	b.AddComplete([]byte{'C'})
	b.Accept()
	require.Equal(t, "CS", string(bytes.TrimLeft(b.Take(nil), "D")))
}

func TestAnAsideOutlastsADiscardedAnswer(t *testing.T) {
	var b Buffer
	b.Stage(false)
	b.Add([]byte{'D'})
	b.AddAside([]byte{'S'})
	b.Discard()
	require.Equal(t, "S", string(b.Take(nil)))
}
