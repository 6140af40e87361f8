package nodestate

import (
	"hash/maphash"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"mtm/internal/mtm"
	"mtm/logrep/payload"
	"mtm/logrep/pgoutput"
)

// Rivals knows which rows the transactions in flight here change, so that two of different nodes that change the same one
// are told of as soon as both are known, before one of them is applied and waits for the other's lock. It is a hint that saves
// work: what it misses (inserts, large transactions, other unique keys) the lock monitor finds, and a pair that it names
// wrongly, the second having seen the first committed, the coordinator does not heed.
type Rivals struct {
	mu      sync.Mutex
	rows    map[uint64][]mtm.GID // who changes a row, by its hash
	txns    map[mtm.GID]rival
	watcher atomic.Pointer[Watcher]
}

// Watcher is told which rows each transaction in flight writes, inserts included. rows has their hashes, or some of them, and is nil if none
// is known. It must not block.
type Watcher interface {
	Writes(gid mtm.GID, p mtm.Payload, rows []uint64)
}

// Watch has w told of the transactions that enter from now on.
func (r *Rivals) Watch(w Watcher) { r.watcher.Store(&w) }

type rival struct {
	rows   []uint64
	tables []mtm.TableName // of each of rows
	at     time.Time
}

const (
	rivalBytes = 32 << 10         // a larger payload is left to the lock monitor
	rivalRows  = 64               // … and so is one that changes more rows
	rivalMax   = 1000             // transactions; past it, those are forgotten that nobody finished for rivalStale
	rivalStale = 30 * time.Second // whose end was never told, as around a lost connection to PostgreSQL
)

var rivalSeed = maphash.MakeSeed()

// Enter notes what gid changes and gives the others' transactions in flight that change a row of it, each once.
func (r *Rivals) Enter(gid mtm.GID, p mtm.Payload) []mtm.GID {
	rows, tables, inserted := writtenRows(p)
	if w := r.watcher.Load(); w != nil {
		(*w).Writes(gid, p, append(inserted, rows...))
	}
	if len(rows) == 0 || len(rows) > rivalRows {
		return nil
	}
	for i := range rows {
		rows[i] ^= uint64(p.Database)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, twice := r.txns[gid]; twice {
		return nil
	}
	if r.txns == nil {
		r.rows, r.txns = map[uint64][]mtm.GID{}, map[mtm.GID]rival{}
	}
	if len(r.txns) >= rivalMax {
		for old, x := range r.txns {
			if time.Since(x.at) > rivalStale {
				r.remove(old)
			}
		}
	}
	r.txns[gid] = rival{rows: rows, tables: tables, at: time.Now()}
	var found []mtm.GID
	for _, row := range rows {
		for _, other := range r.rows[row] {
			if other.Origin != gid.Origin && !slices.Contains(found, other) {
				found = append(found, other)
			}
		}
		r.rows[row] = append(r.rows[row], gid)
	}
	return found
}

// Table returns, as schema.name, the first table in which gid changes a row that other changes too, or "" if none is known.
func (r *Rivals) Table(gid, other mtm.GID) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	x := r.txns[gid]
	for i, row := range x.rows {
		if slices.Contains(r.rows[row], other) {
			return x.tables[i].Schema + "." + x.tables[i].Name
		}
	}
	return ""
}

// Leave: gid is over here.
func (r *Rivals) Leave(gid mtm.GID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.remove(gid)
}

func (r *Rivals) remove(gid mtm.GID) {
	x, found := r.txns[gid]
	if !found {
		return
	}
	for _, row := range x.rows {
		rest := slices.DeleteFunc(r.rows[row], func(g mtm.GID) bool { return g == gid })
		if len(rest) == 0 {
			delete(r.rows, row)
		} else {
			r.rows[row] = rest
		}
	}
	delete(r.txns, gid)
}

// Len is the number of transactions in flight whose rows are known.
func (r *Rivals) Len() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.txns)
}

// Contested reports whether a transaction of another node in flight changes a row of gid.
func (r *Rivals) Contested(gid mtm.GID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, row := range r.txns[gid].rows {
		for _, other := range r.rows[row] {
			if other.Origin != gid.Origin {
				return true
			}
		}
	}
	return false
}

// writtenRows hashes the keys of the rows that p updates or deletes, and of those that it inserts. It stops each list beyond rivalRows.
// tables has the table of each of rows.
func writtenRows(p mtm.Payload) (rows []uint64, tables []mtm.TableName, inserted []uint64) {
	if p.Spill != "" || len(p.Data) > rivalBytes || p.Has(mtm.PayloadDDL) || p.Has(mtm.PayloadEmpty) {
		return nil, nil, nil
	}
	in, err := payload.OpenInline(p.Data)
	if err != nil {
		return nil, nil, nil
	}
	var parser pgoutput.Parser
	rels := map[uint32]pgoutput.Relation{}
	for {
		f, err := in.Next()
		if err != nil || len(rows) > rivalRows {
			break
		}
		if f.Kind == 'I' && len(inserted) > rivalRows {
			continue
		}
		m, err := parser.Parse(f.Kind, f.Body)
		if err != nil {
			return nil, nil, nil
		}
		var rel pgoutput.Relation
		row, ok := uint64(0), false
		switch m := m.(type) {
		case pgoutput.Relation:
			rels[m.ID] = m
		case *pgoutput.Insert:
			if key, known := hashKey(rels[m.Relation], 0, m.New); known {
				inserted = append(inserted, key)
			}
		case *pgoutput.Update:
			key := m.New
			if m.OldKind != 0 {
				key = m.Old
			}
			rel = rels[m.Relation]
			row, ok = hashKey(rel, m.OldKind, key)
		case *pgoutput.Delete:
			rel = rels[m.Relation]
			row, ok = hashKey(rel, m.OldKind, m.Old)
		}
		if ok && !slices.Contains(rows, row) {
			rows, tables = append(rows, row), append(tables, mtm.TableName{Schema: rel.Schema, Name: rel.Name})
		}
	}
	return rows, tables, inserted
}

// hashKey hashes a table's name and the values of its key. A row without a key, which comes whole, is not told from its
// duplicates.
func hashKey(rel pgoutput.Relation, kind byte, row pgoutput.Tuple) (hash uint64, ok bool) {
	if kind == 'O' || len(row) != len(rel.Columns) {
		return 0, false
	}
	var h maphash.Hash
	h.SetSeed(rivalSeed)
	_, _ = h.WriteString(rel.Schema)
	_ = h.WriteByte(0)
	_, _ = h.WriteString(rel.Name)
	for i, v := range row {
		if rel.Columns[i].Key {
			if v.Kind != pgoutput.Text {
				return 0, false
			}
			ok = true
			_ = h.WriteByte(0)
			_, _ = h.Write(v.Data)
		}
	}
	return h.Sum64(), ok
}
