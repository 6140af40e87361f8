package repair

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"mtm/admin/overview"
	"mtm/daemon/events"
	"mtm/internal/compare/copytext"
	"mtm/internal/process/durable"
	"mtm/logrep/pgoutput"
)

// replacedDir is the folder of data_dir that has the rows which repairs have replaced.
const replacedDir = "replaced"

// replacedRows is a file of the rows that one repair changes or deletes, in the text format of COPY. A majority is wrong if its nodes have lost
// the same rows without a trace, and the file is then their only copy.
type replacedRows struct {
	dataDir string
	file    *os.File // nil before the first row
}

// add stores bodies of Insert messages durably.
func (r *replacedRows) add(rows [][]byte) error {
	var text strings.Builder
	for _, row := range rows {
		m, err := new(pgoutput.Parser).Parse('I', row)
		insert, is := m.(*pgoutput.Insert)
		if err != nil || !is {
			return pgoutput.ErrMalformed
		}
		values := make([]string, len(insert.New))
		for i, value := range insert.New {
			if values[i] = copytext.Null; value.Kind == pgoutput.Text {
				values[i] = string(copytext.Append(nil, value.Data))
			}
		}
		text.WriteString(strings.Join(values, "\t") + "\n")
	}
	_, err := r.Write([]byte(text.String()))
	return err
}

// Write stores text durably.
func (r *replacedRows) Write(text []byte) (n int, err error) {
	if r.file == nil {
		err = r.create()
	}
	if err == nil {
		n, err = r.file.Write(text)
		err = errors.Join(err, r.file.Sync())
	}
	if err != nil {
		return n, fmt.Errorf("save the rows that the repair replaces: %w", err)
	}
	return n, nil
}

func (r *replacedRows) create() (err error) {
	dir := filepath.Join(r.dataDir, replacedDir)
	if err = os.MkdirAll(dir, 0o700); err == nil {
		r.file, err = os.CreateTemp(dir, time.Now().UTC().Format("20060102T150405Z-*.copy"))
	}
	if err != nil {
		return err
	}
	return errors.Join(durable.Sync(dir), durable.Sync(r.dataDir))
}

// close tells the operator of the file.
func (r *replacedRows) close(log *slog.Logger, table string) {
	if r.file != nil {
		_ = r.file.Close() // it is synced
		log.Info("saved the rows that a repair has replaced", events.Key, overview.EventRepair, "table", table, "file", r.file.Name())
	}
}
