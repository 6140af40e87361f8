package admin

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCallerRecognizesARefusal(t *testing.T) {
	for _, err := range []error{ErrAdding, ErrMember} {
		require.ErrorIs(t, (&Conn{}).explain(Refusal(fmt.Errorf("add: %w", err))), err)
	}
}
