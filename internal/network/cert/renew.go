package cert

import (
	"bytes"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
)

// MaxFileSize bounds a file with certificates, a key or revocation lists, in bytes.
const MaxFileSize = 32 << 20

// Reader returns the content of a file.
type Reader func(path string) ([]byte, error)

// ReadFile is the Reader of this machine's files.
func ReadFile(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	text, err := io.ReadAll(io.LimitReader(f, MaxFileSize+1))
	if len(text) > MaxFileSize {
		return nil, fmt.Errorf("%s is larger than %d bytes", path, MaxFileSize)
	}
	return text, err
}

// Loader makes a value from the contents of some files, or says why they cannot replace used, which is nil if nothing is in use.
type Loader[T any] func(texts [][]byte, used *T) (*T, error)

// Renewable is a value that follows its files, and stays as it is while they are unusable. The zero Renewable has no value yet. It is safe
// for concurrent use.
type Renewable[T any] struct {
	mu    sync.Mutex
	used  *T
	texts [][]byte // of which used was made
}

// Renew reads the files, and loads them unless the value in use was made of the same contents. It returns the value that is then in use,
// which is nil only beside an error. The error names the files that were refused. They are tried again at each call, since a certificate
// may become valid.
func (r *Renewable[T]) Renew(read Reader, load Loader[T], paths ...string) (*T, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	texts := make([][]byte, len(paths))
	for i, path := range paths {
		var err error
		if texts[i], err = read(path); err != nil {
			return r.used, err
		}
	}
	if r.used != nil && slices.EqualFunc(texts, r.texts, bytes.Equal) {
		return r.used, nil
	}
	fresh, err := load(texts, r.used)
	if err != nil {
		return r.used, fmt.Errorf("%s: %w", strings.Join(paths, ", "), err)
	}
	r.used, r.texts = fresh, texts
	return fresh, nil
}

// pemBlocks returns the content of the blocks of one type, of which there must be one. A damaged block is an error: the rest of a file
// that is half written may look whole.
func pemBlocks(text []byte, kind, what string) (found [][]byte, _ error) {
	whole := 0
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		whole++
		if block.Type == kind {
			found = append(found, block.Bytes)
		}
	}
	switch {
	case whole < bytes.Count(text, []byte("-----BEGIN ")):
		return nil, errors.New("a PEM block is incomplete or damaged")
	case len(found) == 0:
		return nil, fmt.Errorf("the file contains no %s in PEM format", what)
	}
	return found, nil
}
