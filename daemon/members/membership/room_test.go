package membership

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/logrep/initcopy"
)

func TestARehearsalKeepsTheSmallTables(t *testing.T) {
	pieces := []initcopy.Piece{{Table: "large", Bytes: 50}, {Table: "large", From: 7, Bytes: 50}, {Table: "small", Bytes: 10}}
	omitted, bytes := omit(pieces, room{"data": 1000 * rowsShare, "wal": 60 * rowsShare}.budget())
	require.Equal(t, map[string]bool{pieceKey(pieces[0]): true}, omitted)
	require.EqualValues(t, 50, bytes)
	require.EqualValues(t, blindBudget, measure([]string{t.TempDir() + "/missing"}).budget())
}

func TestARehearsalEndsBeforeTheDiskIsFull(t *testing.T) {
	dir, failure := t.TempDir(), errors.New("an obstacle")
	r := measure([]string{dir})
	require.ErrorIs(t, r.guard(t.Context(), func(context.Context) error { return failure }), failure)
	r[dir] *= 2 * reserveShare // as if most of it had been used since
	require.ErrorIs(t, r.guard(t.Context(), func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }), errNoRoom)
}
