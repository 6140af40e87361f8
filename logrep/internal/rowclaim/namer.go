package rowclaim

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm"
	"mtm/logrep/internal/logkey"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/internal/wal"
)

const (
	nameSQL       = "SELECT * FROM mtm.name_rows($1::oid, $2::oid, $3::tid[], $4::oid[])"
	keepRunnerSQL = "SELECT mtm.make_runner($1::oid) WHERE NOT mtm.has_runner($1::oid)"
)

// Namer finds the keys of locked rows. One query serves all who ask about a table at the same time. It is safe for concurrent use.
type Namer struct {
	questions chan *question
	session   session
	runners   map[string]bool // the roles for which one is kept, by OID
}

// question is about the locks of one transaction in one file.
type question struct {
	file      wal.File
	places    []wal.TID
	exclusive []uint32
	answered  chan answer // has room for one
}

// answer is about all places that were asked for in a file. It is shared, and not changed. relation is 0 if its rows need no keys.
type answer struct {
	relation uint32
	table    mtm.TableName
	ids      map[string]mtm.RowID // by TID
	err      error
}

// NewNamer makes one that answers while Run runs.
func NewNamer(cfg postgres.Config) *Namer {
	return &Namer{questions: make(chan *question), session: session{cfg: cfg, statement: nameSQL}, runners: map[string]bool{}}
}

// Name gives each row of locks once, with its strongest lock, in the order of their first locks, and the subtransactions of those. It leaves
// out versions that only their transaction sees, tables that are not replicated, and those that it has locked exclusively.
// whole is false if a table could not be read.
func (n *Namer) Name(ctx context.Context, locks []wal.TakenLock, exclusive []uint32) (rows []mtm.LockedRow, subxids []uint32, whole bool, err error) {
	places := map[wal.File][]wal.TID{}
	for _, l := range locks {
		places[l.File] = append(places[l.File], l.TID)
	}
	answers := make(map[wal.File]answer, len(places))
	whole = true
	for file, list := range places {
		a, err := n.ask(ctx, &question{file: file, places: list, exclusive: exclusive, answered: make(chan answer, 1)})
		if err != nil {
			return nil, nil, false, err
		}
		answers[file], whole = a, whole && a.err == nil
	}
	at := map[mtm.LockKey]int{}
	for _, l := range locks {
		a, place := answers[l.File], l.TID.String()
		row := mtm.LockedRow{Key: mtm.LockKey{Table: a.table, Row: a.ids[place]}, Mode: l.Strength.Mode().Mode(), Relation: a.relation, Place: place}
		if i, again := at[row.Key]; again {
			rows[i].Mode = max(rows[i].Mode, row.Mode)
		} else if row.Key.Row != 0 {
			at[row.Key], rows, subxids = len(rows), append(rows, row), append(subxids, l.XID)
		}
	}
	return rows, subxids, whole, nil
}

func (n *Namer) ask(ctx context.Context, q *question) (answer, error) {
	for offer := n.questions; ; offer = nil {
		select {
		case offer <- q:
		case a := <-q.answered:
			return a, nil
		case <-ctx.Done():
			return answer{}, ctx.Err()
		}
	}
}

// Run answers until ctx ends.
func (n *Namer) Run(ctx context.Context) {
	defer n.session.close()
	idle := time.NewTimer(idleLimit)
	defer idle.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-idle.C:
			n.session.close()
		case q := <-n.questions:
			n.answerAll(ctx, n.waiting([]*question{q}))
			idle.Reset(idleLimit)
		}
	}
}

func (n *Namer) waiting(questions []*question) []*question {
	for {
		select {
		case q := <-n.questions:
			questions = append(questions, q)
		default:
			return questions
		}
	}
}

func (n *Namer) answerAll(ctx context.Context, questions []*question) {
	for len(questions) > 0 {
		first := *questions[0]
		alike := func(q *question) bool { return q.file == first.file && slices.Equal(q.exclusive, first.exclusive) }
		var places []wal.TID
		for _, q := range questions {
			if alike(q) {
				places = append(places, q.places...)
			}
		}
		a, role := n.read(ctx, first.file, places, first.exclusive)
		if a.err != nil {
			n.session.cfg.Log.Debug("could not read the keys of locked rows; other nodes do not wait for them", logkey.Error, a.err)
		}
		for _, q := range questions {
			if alike(q) {
				q.answered <- a
			}
		}
		questions = slices.DeleteFunc(questions, alike)
		n.keepRunner(ctx, role)
	}
}

// read also gives the role whose runner has been used, if any.
func (n *Namer) read(ctx context.Context, file wal.File, places []wal.TID, exclusive []uint32) (a answer, role string) {
	results, err := n.session.run(ctx, func(b *pgconn.Batch) {
		b.ExecParams("BEGIN", nil, nil, nil, nil)
		b.ExecPrepared(prepared, [][]byte{fmt.Append(nil, file.Tablespace), fmt.Append(nil, file.Node), array(places), array(exclusive)}, nil, nil)
		b.ExecParams("ROLLBACK", nil, nil, nil, nil)
	})
	if err != nil {
		return answer{err: err}, ""
	}
	row := results[1].Rows[0]
	if row[0] == nil {
		return answer{}, ""
	}
	relation, err := strconv.ParseUint(string(row[0]), 10, 32)
	if err != nil {
		return answer{err: err}, ""
	}
	a = answer{relation: uint32(relation), table: mtm.TableName{Schema: string(row[1]), Name: string(row[2])}, ids: map[string]mtm.RowID{}}
	for pair := range slices.Chunk(strings.Fields(string(row[4])), 2) {
		id, err := strconv.ParseUint(pair[len(pair)-1], 16, 64)
		if err != nil {
			return answer{err: err}, ""
		}
		a.ids[pair[0]] = mtm.RowID(max(id, 1))
	}
	return a, string(row[3])
}

// keepRunner saves making a runner for each query.
func (n *Namer) keepRunner(ctx context.Context, role string) {
	if role == "" || role == "0" || n.runners[role] {
		return
	}
	n.runners[role] = true
	_, err := n.session.run(ctx, func(b *pgconn.Batch) { b.ExecParams(keepRunnerSQL, [][]byte{[]byte(role)}, nil, nil, nil) })
	if err != nil {
		n.session.cfg.Log.Debug("could not keep a runner for reading locked rows", logkey.Error, err)
	}
}
