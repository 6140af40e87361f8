package rowdigest_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/compare/rowdigest"
)

var errLost = errors.New("lost")

// merged takes each node's rows, whose key is their first letter. A "|" ends a batch, and the batch "!" fails.
func merged(t *testing.T, apart func(last, next string) bool, nodes ...string) (text string, _ error) {
	m := rowdigest.Merge[string]{Order: func(a, b string) int { return cmp.Compare(a[0], b[0]) }, Apart: apart}
	for _, rest := range nodes {
		m.Scans = append(m.Scans, rowdigest.NewScan(func(context.Context) (_ []string, err error) {
			var batch string
			if batch, rest, _ = strings.Cut(rest, "|"); batch == "!" {
				err = errLost
			}
			return strings.Fields(batch), err
		}))
	}
	for {
		rows, err := m.Next(t.Context())
		if rows == nil {
			return text, err
		}
		text += fmt.Sprint(rows)
	}
}

func TestScansAreMergedByKey(t *testing.T) {
	text, err := merged(t, nil, "a1 c1|c2", "", "b1|c1 d1")
	require.NoError(t, err)
	require.Equal(t, "[[a1] [] []][[] [] [b1]][[c1 c2] [] [c1]][[] [] [d1]]", text)

	text, err = merged(t, func(last, next string) bool { return last == next }, "a1|a1 a2", "a1")
	require.NoError(t, err)
	require.Equal(t, "[[a1] [a1]][[a1 a2] []]", text)
}

// A repair would delete the rows that a node seems to lack.
func TestAFailedScanDoesNotSeemToEnd(t *testing.T) {
	text, err := merged(t, nil, "a1 b1 c1", "a1 b1|!")
	require.ErrorIs(t, err, errLost)
	require.Equal(t, "[[a1] [a1]]", text)
}
