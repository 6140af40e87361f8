package payload

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAMessageThatIsNotUTF8IsReadUnderBothKinds(t *testing.T) {
	const text = "caf\xe9"
	for _, kind := range []string{"M", "m"} {
		r, err := Open(ofMessages(t, nil, kind+text), nil)
		require.NoError(t, err)
		read, err := r.Next()
		require.NoError(t, err)
		require.Equal(t, Frame{Kind: 'M', Body: []byte(text)}, read)
	}
}
