package payload

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/logrep/pgoutput"
)

func TestTextThatIsNotUTF8(t *testing.T) {
	refusal := errors.New("an older node")
	for text, isText := range map[string]bool{"café": true, "caf\xe9": false} {
		row := pgoutput.Tuple{{Kind: pgoutput.Text, Data: []byte(text)}}
		require.Equal(t, isText, isUTF8(KindObjects, []byte(text)))
		require.True(t, isUTF8(KindPages, []byte(text)))
		for _, m := range []pgoutput.Message{
			&pgoutput.Insert{New: row}, &pgoutput.Update{OldKind: 'K', Old: row, New: pgoutput.Tuple{{Kind: pgoutput.Null}}}, &pgoutput.Delete{OldKind: 'K', Old: row},
			pgoutput.Relation{Name: text, Identity: 'd'}, pgoutput.Relation{Identity: 'd', Columns: []pgoutput.Column{{Name: text}}},
			&pgoutput.Logical{Prefix: PrefixDDL, Content: []byte(text)}, &pgoutput.Logical{Prefix: PrefixClient, Content: []byte(text + "\x00\xff")},
		} {
			frame := pgoutput.Append(nil, m, false, 0)
			strict, w := NewWriter(nil, 1000), NewWriter(nil, 1000)
			strict.RequireUTF8(refusal)
			require.Equal(t, !isText, errors.Is(strict.Frame(0, frame[0], frame[1:]), refusal), "%q", frame)

			require.NoError(t, w.Frame(0, frame[0], frame[1:]))
			p, err := w.Finish(nil, 0)
			require.NoError(t, err)
			require.Equal(t, !isText && frame[0] == 'M', p.Data[1+frameHeader] == kindBytes, "older releases must refuse it")
			r, err := Open(p, nil)
			require.NoError(t, err)
			read, err := r.Next()
			require.NoError(t, err)
			require.Equal(t, Frame{frame[0], frame[1:]}, read)
		}
	}
}
