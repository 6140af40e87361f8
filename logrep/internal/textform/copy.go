package textform

import (
	"bufio"
	"bytes"
	"io"

	"mtm/internal/compare/copytext"
)

// RestoreCopy is Restore for the output of COPY TO in text format. columns has the paths of the xml parts, by a column's place in a row. The
// result holds one row in memory.
func RestoreCopy(rows io.Reader, columns map[int][]Path) io.Reader {
	if len(columns) == 0 {
		return rows
	}
	return &copyRestorer{rows: bufio.NewReader(rows), columns: columns}
}

type copyRestorer struct {
	rows    *bufio.Reader
	columns map[int][]Path
	row     []byte // what is left of the current one
	err     error  // that follows it
}

func (r *copyRestorer) Read(p []byte) (n int, err error) {
	for n < len(p) {
		if len(r.row) == 0 {
			if r.err != nil {
				return n, r.err
			}
			r.next()
		}
		copied := copy(p[n:], r.row)
		n, r.row = n+copied, r.row[copied:]
	}
	return n, nil
}

func (r *copyRestorer) next() {
	if r.row, r.err = r.rows.ReadBytes('\n'); r.err != nil {
		return
	}
	values := bytes.Split(r.row[:len(r.row)-1], []byte{'\t'})
	for i, value := range values {
		if paths := r.columns[i]; paths != nil && (bytes.Contains(value, []byte(`\n`)) || bytes.Contains(value, []byte(mark))) {
			values[i] = copytext.Append(nil, Restore(copytext.Unescape(value), paths))
		}
	}
	r.row = append(bytes.Join(values, []byte{'\t'}), '\n')
}
