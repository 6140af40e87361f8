package journal

import (
	"bytes"
	"errors"
	"path/filepath"
	"time"

	"go.etcd.io/bbolt"
)

// Peek reads a stored value like Journal.Get, but without opening the journal, so it also works if the log is damaged. It changes nothing, and
// fails while a process has the journal open.
func Peek(dir, key string) (value []byte, err error) {
	db, err := bbolt.Open(filepath.Join(dir, "state.db"), 0o600, &bbolt.Options{ReadOnly: true, Timeout: 100 * time.Millisecond})
	if err != nil {
		return nil, err
	}
	err = db.View(func(tx *bbolt.Tx) error {
		if keys := tx.Bucket(bucketUser); keys != nil {
			value = bytes.Clone(keys.Get([]byte(key)))
		}
		return nil
	})
	return value, errors.Join(err, db.Close())
}
