package remote

import (
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"
)

func TestStringsKeepTheirBytes(t *testing.T) {
	for text, olderReads := range map[string]bool{"café": true, "caf\xe9": false} {
		sent := &structpb.Struct{Fields: map[string]*structpb.Value{text: structpb.NewStringValue(text)}}
		buffers, err := newCodec().Marshal(sent)
		require.NoError(t, err)
		require.Equal(t, olderReads, proto.Unmarshal(buffers.Materialize(), &structpb.Struct{}) == nil)
		var got structpb.Struct
		require.NoError(t, newCodec().Unmarshal(buffers, &got))
		require.Equal(t, text, got.GetFields()[text].GetStringValue())
		require.Contains(t, sent.GetFields(), text)
	}
}
