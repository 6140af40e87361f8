package events

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"mtm/admin/overview"
	"mtm/internal/process/durable"
	"mtm/internal/text/public"
)

const (
	// FileName is the file in data_dir: a header line, and then one line of JSON for each event.
	FileName = "events.jsonl"
	format   = 1
	// maxLines is the length at which the file is rewritten with only the events that are kept.
	maxLines = 2 * Limit
)

type header struct {
	Format int  `json:"format"`
	Public bool `json:"public"` // the messages quote no value; releases up to 0.5.0 write the header without it
}

// file is the stored form of a Log.
type file struct {
	path  string
	lines int    // of events; 0: the file must be rewritten, since its end may be torn
	seq   uint64 // of the newest event in it
}

func newFile(dir string) *file { return &file{path: filepath.Join(dir, FileName)} }

// read passes each stored event to keep. It skips lines that a crash has damaged.
func (f *file) read(keep func(overview.Event)) error {
	in, err := os.Open(f.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	defer func() { _ = in.Close() }()
	lines := bufio.NewScanner(in)
	lines.Buffer(nil, 64<<20) // a crash may leave a long run of zeros
	var h header
	if lines.Scan() && json.Unmarshal(lines.Bytes(), &h) == nil && h.Format > format {
		return fmt.Errorf("it has format %d, and this mtmd reads format %d", h.Format, format)
	}
	for lines.Scan() {
		var e overview.Event
		if json.Unmarshal(lines.Bytes(), &e) == nil && e.Seq > f.seq {
			if f.seq = e.Seq; !h.Public {
				e.Message = public.Older(e.Message)
			}
			keep(e)
		}
	}
	return lines.Err()
}

// write makes the file hold the events, of which it may hold the older ones already.
func (f *file) write(events []overview.Event) error {
	fresh := events
	for len(fresh) > 0 && fresh[0].Seq <= f.seq {
		fresh = fresh[1:]
	}
	if len(fresh) == 0 {
		return nil
	}
	lines := f.lines + len(fresh)
	var err error
	if f.lines == 0 || lines > maxLines {
		lines, err = len(events), f.replace(events)
	} else {
		err = f.extend(fresh)
	}
	if err != nil {
		f.lines = 0
		return err
	}
	f.lines, f.seq = lines, fresh[len(fresh)-1].Seq
	return nil
}

func (f *file) replace(events []overview.Event) error {
	text, err := appendLines(fmt.Appendf(nil, "{\"format\":%d,\"public\":true}\n", format), events)
	if err != nil {
		return err
	}
	return durable.Replace(f.path, text)
}

func (f *file) extend(events []overview.Event) error {
	text, err := appendLines(nil, events)
	if err != nil {
		return err
	}
	out, err := os.OpenFile(f.path, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	_, err = out.Write(text)
	return errors.Join(err, out.Sync(), out.Close())
}

func appendLines(head []byte, events []overview.Event) ([]byte, error) {
	text := bytes.NewBuffer(head)
	lines := json.NewEncoder(text)
	for _, e := range events {
		if err := lines.Encode(e); err != nil {
			return nil, err
		}
	}
	return text.Bytes(), nil
}
