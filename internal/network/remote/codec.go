package remote

import (
	"google.golang.org/grpc/encoding"
	protocodec "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"mtm/internal/text/anybytes"
)

// Marshal is proto.Marshal for a message whose strings may have any bytes, as names and keys in SQL_ASCII do.
func Marshal(m proto.Message) ([]byte, error) {
	canonical := proto.MarshalOptions{Deterministic: true}
	if data, err := canonical.Marshal(m); err == nil {
		return data, nil
	}
	m = proto.Clone(m)
	anybytes.Hide(m)
	return canonical.MarshalAppend([]byte{anybytes.Mark}, m)
}

// Unmarshal reads what Marshal wrote.
func Unmarshal(data []byte, m proto.Message) error {
	if len(data) == 0 || data[0] != anybytes.Mark {
		return proto.Unmarshal(data, m)
	}
	defer anybytes.Restore(m)
	return proto.Unmarshal(data[1:], m)
}

// codec is gRPC's, and falls back on Marshal and Unmarshal for what that refuses.
type codec struct{ encoding.CodecV2 }

func newCodec() codec { return codec{encoding.GetCodecV2(protocodec.Name)} }

// Marshal implements encoding.CodecV2.
func (c codec) Marshal(v any) (mem.BufferSlice, error) {
	buffers, err := c.CodecV2.Marshal(v)
	if m, is := v.(proto.Message); err != nil && is {
		data, err := Marshal(m)
		return mem.BufferSlice{mem.SliceBuffer(data)}, err
	}
	return buffers, err
}

// Unmarshal implements encoding.CodecV2.
func (c codec) Unmarshal(buffers mem.BufferSlice, v any) error {
	err := c.CodecV2.Unmarshal(buffers, v)
	if m, is := v.(proto.Message); err != nil && is {
		return Unmarshal(buffers.Materialize(), m)
	}
	return err
}
