package rowclaim

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/internal/process/logkey"
	"mtm/logrep"
	"mtm/logrep/internal/wal"
)

const (
	nameSQL       = "SELECT * FROM mtm.name_rows($1::oid, $2::oid, $3::tid[], $4::oid[])"
	searchSQL     = "SELECT $1::oid, '', '', * FROM mtm.search_rows($1::oid, $2::tid, $3::int8, $4::text[])"
	keepRunnerSQL = "SELECT mtm.make_runner($1::oid) WHERE NOT mtm.has_runner($1::oid)"
)

// lane looks up the keys of rows in one session, one query at a time. One query serves all concurrent requests for the same table.
type lane struct {
	questions chan question
	session   session
	// runners has the OIDs of the roles for which this lane has already requested a permanent routine that runs queries with the role's rights.
	runners map[string]bool
}

// question is a request to query a table: either for the keys of the rows that one transaction has locked in one data file, or for the TIDs of the
// rows that have given keys.
type question struct {
	file      wal.File
	places    []wal.TID
	exclusive []uint32
	// search has the parameters of searchSQL if the request is to find rows by their key hashes. It is nil if the request is for the keys at given
	// TIDs.
	search   [][]byte
	answered chan answer // receives the result; has capacity 1, so that the querying goroutine never blocks
}

// answer holds the key hashes of locked rows of one table, which were looked up by their TIDs. Several callers share it, so it must not be modified.
// relation is 0 if the rows need no cluster-wide locks, because the table is not replicated or is locked exclusively.
type answer struct {
	relation uint32
	table    mtm.TableName
	ids      map[string]mtm.RowID // maps each row's TID to the hash of its key, which identifies the row on all nodes
	took     time.Duration
	err      error
}

func newLane(cfg logrep.Config, limit time.Duration) *lane {
	return &lane{questions: make(chan question), session: session{cfg: cfg, statement: nameSQL, limit: limit}, runners: map[string]bool{}}
}

func (l *lane) ask(ctx context.Context, q question) (answer, error) {
	q.answered = make(chan answer, 1)
	for offer := l.questions; ; offer = nil {
		select {
		case offer <- q:
		case a := <-q.answered:
			return a, nil
		case <-ctx.Done():
			return answer{}, ctx.Err()
		}
	}
}

// run serves the queued requests for the keys of locked rows until ctx ends. It closes the database session after idleLimit without a request.
func (l *lane) run(ctx context.Context) {
	defer l.session.close()
	idle := time.NewTimer(idleLimit)
	defer idle.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-idle.C:
			l.session.close()
		case q := <-l.questions:
			l.answerAll(ctx, l.waiting([]question{q}))
			idle.Reset(idleLimit)
		}
	}
}

func (l *lane) waiting(questions []question) []question {
	for {
		select {
		case q := <-l.questions:
			questions = append(questions, q)
		default:
			return questions
		}
	}
}

func (l *lane) answerAll(ctx context.Context, questions []question) {
	for len(questions) > 0 {
		first := questions[0]
		alike := func(q question) bool {
			return q.answered == first.answered || q.search == nil && first.search == nil && q.file == first.file && slices.Equal(q.exclusive, first.exclusive)
		}
		all := first
		all.places = nil
		for _, q := range questions {
			if alike(q) {
				all.places = append(all.places, q.places...)
			}
		}
		began := time.Now()
		a, role := l.read(ctx, all)
		a.took = time.Since(began)
		if a.err != nil {
			l.session.cfg.Log.Debug("could not read the keys of locked rows; other nodes do not wait for them", logkey.Err, a.err)
		}
		for _, q := range questions {
			if alike(q) {
				q.answered <- a
			}
		}
		questions = slices.DeleteFunc(questions, alike)
		l.keepRunner(ctx, role)
	}
}

// read queries one table for the rows that q asks for. It returns each row's TID and the hash of its primary or unique key, which names the row in
// cluster-wide locks. role is the OID of the role with whose rights the query ran: "0" for a superuser, and empty if the table was not read.
func (l *lane) read(ctx context.Context, q question) (a answer, role string) {
	results, err := l.session.run(ctx, func(b *pgconn.Batch) {
		b.ExecParams("BEGIN", nil, nil, nil, nil)
		if q.search != nil {
			b.ExecParams(searchSQL, q.search, nil, nil, nil)
		} else {
			b.ExecPrepared(prepared, [][]byte{fmt.Append(nil, q.file.Tablespace), fmt.Append(nil, q.file.Node), array(q.places), array(q.exclusive)}, nil, nil)
		}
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

// keepRunner creates, in this node's database, the SECURITY DEFINER procedure through which the keys of locked rows are read with role's rights.
// Otherwise each read would have to create one, and lose it in its rollback.
func (l *lane) keepRunner(ctx context.Context, role string) {
	if role == "" || role == "0" || l.runners[role] {
		return
	}
	l.runners[role] = true
	_, err := l.session.run(ctx, func(b *pgconn.Batch) { b.ExecParams(keepRunnerSQL, [][]byte{[]byte(role)}, nil, nil, nil) })
	if err != nil {
		l.session.cfg.Log.Debug("could not keep a runner for reading locked rows", logkey.Err, err)
	}
}
