// Package backups passes the state of a node's base backups from the container that takes them to the mtmd that reports on them.
package backups

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"mtm/internal/process/durable"
)

// File is the name of the state in mtmd's data_dir. It exists only on a node that is backed up.
const File = "backups.json"

// State describes the full backups of one stanza.
type State struct {
	Stanza string        `json:"stanza"`
	Every  time.Duration `json:"every"`
	Since  time.Time     `json:"since"`  // when the last one ended, or the stanza began
	Failed bool          `json:"failed"` // the last attempt
}

// Overdue reports whether a backup has been due for another whole interval, and for an hour at least.
func (s State) Overdue(now time.Time) bool {
	return now.Sub(s.Since) > s.Every+max(s.Every, time.Hour)
}

// Read gives nil if the node is not backed up.
func Read(dataDir string) (*State, error) {
	path := filepath.Join(dataDir, File)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	s := &State{}
	if err == nil {
		err = json.Unmarshal(text, s)
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	return s, nil
}

// Write may precede the first start of mtmd. Two calls must not overlap.
func (s State) Write(dataDir string) error {
	text, err := json.Marshal(s)
	if err = errors.Join(err, os.MkdirAll(dataDir, 0o700)); err != nil {
		return err
	}
	return durable.Replace(filepath.Join(dataDir, File), text)
}
