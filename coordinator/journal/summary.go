package journal

import (
	"bytes"
	"encoding/binary"
	"encoding/gob"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"

	"mtm/internal/mtm"
	"mtm/proto"
)

// summary says what the records of one segment are about, so that a search need not read it. That of the last segment
// is in memory; those of the others are files, which may be lost: they are made again from the segment.
type summary struct {
	Touched spanSets              // transactions with a payload or an outcome in it
	Named   map[uint64]spanSets   // Touched by the generation in their GIDs; files of releases up to 0.6.0 lack it
	Commits spanSets              // those that it says to be committed
	Spills  map[string]spillRef   // spill files that it names
	Marks   map[mtm.NodeID]uint64 // per member, the highest generation of which it holds the mark
	spilled int64                 // bytes of Spills; only that of the last segment knows
}

// spillRef is where a spill file is named last.
type spillRef struct {
	Index uint64 // of the record
	Size  int64  // bytes of the file
}

func newSummary() *summary {
	return &summary{Touched: spanSets{}, Named: map[uint64]spanSets{}, Commits: spanSets{}, Spills: map[string]spillRef{}, Marks: map[mtm.NodeID]uint64{}}
}

// fact is what a summary keeps of one record.
type fact struct {
	gid     mtm.GID   // zero: none
	parts   mtm.Parts // of it, if it is a group
	commits bool
	spill   string
	size    int64
	mark    mtm.Generation // num 0: none
}

func factOf(r mtm.Record) fact {
	switch r := r.(type) {
	case mtm.RecPrepare:
		return fact{gid: r.GID, parts: r.Payload.Parts, spill: r.Payload.Spill, size: r.Payload.Size}
	case mtm.RecRecover:
		return fact{gid: r.GID, parts: r.Payload.Parts, commits: true, spill: r.Payload.Spill, size: r.Payload.Size}
	case mtm.RecDecide:
		return fact{gid: r.GID, parts: r.Parts, commits: r.Commit}
	case mtm.RecMark:
		return fact{mark: r.Gen}
	}
	return fact{}
}

func (s *summary) note(index uint64, f fact) {
	for _, id := range f.mark.Members.IDs() {
		s.Marks[id] = max(s.Marks[id], f.mark.Num)
	}
	if f.gid.IsZero() {
		return
	}
	for _, gid := range append(f.parts.Of(f.gid), f.gid) {
		if s.Touched.add(gid); s.Named[gid.Gen] == nil {
			s.Named[gid.Gen] = spanSets{}
		}
		s.Named[gid.Gen].add(gid)
		if f.commits {
			s.Commits.add(gid)
		}
	}
	if f.spill != "" {
		s.spilled += f.size - s.Spills[f.spill].Size
		s.Spills[f.spill] = spillRef{Index: index, Size: f.size}
	}
}

const (
	sumMagic  = "mtmsum\x00\x01" // the last byte is the version of the format
	sumSuffix = ".sum"
	sumHeader = len(sumMagic) + 4
)

func (j *Journal) sumPath(base uint64) string {
	return filepath.Join(j.dir, "sum", fmt.Sprintf("%020d%s", base, sumSuffix))
}

// encode: magic, CRC-32C of the rest, the rest by encoding/gob.
func (s *summary) encode() ([]byte, error) {
	var body bytes.Buffer
	if err := gob.NewEncoder(&body).Encode(s); err != nil {
		return nil, err
	}
	b := binary.LittleEndian.AppendUint32([]byte(sumMagic), crc32.Checksum(body.Bytes(), castagnoli))
	return append(b, body.Bytes()...), nil
}

var errSummary = errors.New("damaged summary")

func decodeSummary(b []byte) (*summary, error) {
	if len(b) < sumHeader || string(b[:len(sumMagic)]) != sumMagic ||
		binary.LittleEndian.Uint32(b[len(sumMagic):]) != crc32.Checksum(b[sumHeader:], castagnoli) {
		return nil, errSummary
	}
	s := newSummary()
	if err := gob.NewDecoder(bytes.NewReader(b[sumHeader:])).Decode(s); err != nil {
		return nil, errSummary
	}
	return s, nil
}

// saveSummary writes the summary of a segment that is full. It is not synced: a crash costs another reading.
func (j *Journal) saveSummary(base uint64, s *summary) {
	b, err := s.encode()
	path := j.sumPath(base)
	if err == nil {
		err = os.WriteFile(path+tmpSuffix, b, 0o600)
	}
	if err == nil {
		err = os.Rename(path+tmpSuffix, path)
	}
	if err != nil {
		j.log.Warn("journal: cannot write the summary of a segment; it will be read again when it is needed", "path", path, "error", err)
	}
}

// remember keeps a summary in memory if it is small, as it is where few transactions were aborted.
func (j *Journal) remember(base uint64, s *summary) {
	parts := len(s.Spills)
	for _, set := range []spanSets{s.Touched, s.Commits} {
		for _, list := range set {
			parts += len(list)
		}
	}
	if parts <= 100 {
		j.sealed.Store(base, s)
	}
}

// summaryOf gives the summary of a full segment, and makes it if it is lost.
func (j *Journal) summaryOf(s segment, last uint64) (*summary, error) {
	if sum, ok := j.sealed.Load(s.base); ok {
		return sum.(*summary), nil
	}
	b, err := os.ReadFile(j.sumPath(s.base))
	if err == nil {
		if sum, err := decodeSummary(b); err == nil {
			j.remember(s.base, sum)
			return sum, nil
		}
	}
	return j.summarize(s, last)
}

// summarize makes the summary of a full segment from its records, and keeps it.
func (j *Journal) summarize(s segment, last uint64) (*summary, error) {
	sum := newSummary()
	err := replaySegment(s, s.base, last, func(index uint64, r mtm.Record) error {
		sum.note(index, factOf(r))
		return nil
	})
	if err != nil {
		return nil, err
	}
	j.saveSummary(s.base, sum)
	j.remember(s.base, sum)
	return sum, nil
}

// factIn is factOf the record in f.
func factIn(f frame) (fact, error) {
	if !proto.AboutRecovery(f.data) {
		return fact{}, nil
	}
	rec, err := proto.ParseRecord(f.data)
	return factOf(rec), err
}
