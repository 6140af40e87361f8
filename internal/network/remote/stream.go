package remote

import (
	"errors"
	"io"
)

// chunkSize bounds the bytes in one message of SendAll.
const chunkSize = 32 << 10

// SendAll sends what it reads from a connection over a gRPC stream, until either fails. chunk makes a message of some bytes.
func SendAll[M any](to interface{ Send(M) error }, from io.Reader, chunk func([]byte) M) error {
	buf := make([]byte, chunkSize)
	for {
		n, err := from.Read(buf)
		if n > 0 { // Send has encoded the message when it returns
			err = errors.Join(err, to.Send(chunk(buf[:n])))
		}
		if err != nil {
			return err
		}
	}
}

// ReceiveAll writes the bytes that it receives over a gRPC stream, until either fails.
func ReceiveAll[M interface{ GetData() []byte }](to io.Writer, from interface{ Recv() (M, error) }) error {
	for {
		chunk, err := from.Recv()
		if err == nil {
			_, err = to.Write(chunk.GetData())
		}
		if err != nil {
			return err
		}
	}
}
