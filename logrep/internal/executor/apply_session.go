package executor

import (
	"context"
	"fmt"
	"io"
	"maps"
	"strconv"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/logkey"
	"mtm/logrep"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/nodestate"
	"mtm/logrep/pgoutput"
)

// Session is one worker's connection, with its prepared statements. It speaks the extended protocol itself, so
// that any number of statements go out in one write.
type Session struct {
	cfg    *logrep.Config
	Conn   *pgconn.PgConn
	fe     *pgproto3.Frontend
	wire   *duplex
	rels   map[string]*applyRel  // by relation message less the sender's OID
	quirks map[string]quirk      // by quoted name
	texts  map[string]*applyStmt // by text
	nstmt  int                   // the names given, apart from those of lasting statements
	shared int                   // what it has added to allStmts

	nlasting int // the names given to lasting statements

	fresh  []*applyStmt // prepared in the transaction that is running
	sent   []sentStmt   // whose answers have not been read
	syncs  int          // sent, their ReadyForQuery not read
	bytes  int          // about what is buffered since the last write
	unread int          // about what was written since answers were last read
	status byte         // of the transaction, after simpleAnswer: I, T or E
	stale  bool         // a statement prepared in an earlier transaction was used in this one

	code atomic.Pointer[nodestate.UserCode] // see mayRun; only recovery reads and clears it

	hasOrigin  bool
	tainted    bool // DDL of a role that is no superuser ran in it: see Cleanse
	runners    runnerState
	deferring  deferring
	serverPath []byte // search_path in the server's configuration; nil until a table needs it

	firstJob  mtm.GID  // see UnsetError
	leftovers []string // the settings of applications that it has had
	hadJob    bool

	startPath string // the search_path with which it began: see StartPathError
	waived    suspensions
	feed      feedWatch
	waits     waitSite
	Backend   *WatchedBackend // nil: no watchdog knows of it
}

// sentStmt is what must be known of a statement when its answer comes.
type sentStmt struct {
	rel  *applyRel
	one  bool                  // it must hit one row
	rows int64                 // it must hit so many; 0: any number
	fk   *nodestate.ForeignKey // it is this one's check
	set  setKind
	call []sentStmt // it is a call of a runner, for these statements

	locks *string // the table that it locks, as schema.name, if rel is nil; only for the error of a conflict

	row func([][]byte) // takes what it selects; may be nil
}

const (
	batchBytes = 64 << 10 // of statements that go out in one write
	batchStmts = 1024     // sent before their answers are read
	batchAhead = 4 << 20  // bytes, likewise
)

// OpenSession connects worker number n and gives it a replication origin of its own, if there is one to be had.
func OpenSession(ctx context.Context, c *logrep.Config, n int, use pgpool.Use, onWait func()) (*Session, error) {
	return OpenSessionIn(ctx, c, n, use, "", onWait)
}

// OpenSessionIn is OpenSession for a session that begins with startPath: see StartPathError.
func OpenSessionIn(ctx context.Context, c *logrep.Config, n int, use pgpool.Use, startPath string, onWait func()) (*Session, error) {
	params := map[string]string{
		"deadlock_timeout": postgres.Milliseconds(c.DeadlockTimeout),
		"enable_seqscan":   "off", "lc_messages": "C", "search_path": startPath,
	}
	if onWait != nil {
		postgres.NoticeWaits(params, c.LockNotice)
	}
	ctx, cancel := context.WithTimeout(ctx, OpenTimeout)
	defer cancel()
	s, err := NewSession(ctx, c, use, params, onWait)
	if err != nil {
		return nil, err
	}
	err = postgres.SetOrigin(ctx, s.Conn, fmt.Sprintf("%s%d", postgres.OriginPrefix(use.App), n))
	if s.hasOrigin = err == nil; err != nil {
		if !postgres.NoOriginLeft(err) {
			s.Close()
			return nil, err
		}
		c.Log.Warn("no replication origin left: raise max_replication_slots (max_active_replication_origins from 18)",
			logkey.Err, err)
	}
	return s, nil
}

// NewSession connects a session that reads while it writes.
func NewSession(ctx context.Context, c *logrep.Config, use pgpool.Use, params map[string]string, onWait func()) (*Session, error) {
	s := &Session{cfg: c, rels: map[string]*applyRel{}, quirks: map[string]quirk{}, texts: map[string]*applyStmt{}, waived: newSuspensions()}
	s.runners.made, s.feed = map[uint32]bool{}, newFeedWatch(c.Slot)
	settings := map[string]string{
		"track_counts":                     "on",  // mtm.check_deferred relies on it
		"pg_stat_statements.track_utility": "off", // before PostgreSQL 17, each GID would get an entry
	}
	maps.Copy(settings, params)
	s.startPath = params["search_path"]
	s.waits.tell = onWait
	conn, err := c.ConnectBy(ctx, use, settings, s.waits.noticed, func(r io.Reader, w io.Writer) *pgproto3.Frontend {
		s.wire = newDuplex(r, w, s.waits.noticedEarly)
		return s.wire.frontend()
	})
	if err != nil {
		return nil, err
	}
	if s.startPath != "" {
		if err := postgres.Run(ctx, conn, ownPath); err != nil {
			postgres.CloseConn(conn)
			return nil, err
		}
	}
	s.Conn, s.fe = conn, conn.Frontend()
	return s, nil
}

// Touch makes PostgreSQL load what it has to know of the tables that are changed here. s may be nil.
func (s *Session) Touch(ctx context.Context) {
	if s == nil {
		return
	}
	defer postgres.Interruptible(ctx, s.Conn)()
	for _, name := range s.cfg.Catalog.Current().Names(touchMost) {
		// One string is one transaction. Who is held up by DDL would take no work. The table is opened, but no read of it is planned.
		err := postgres.Run(ctx, s.Conn, "SET LOCAL lock_timeout = 1; WITH unplanned AS (SELECT FROM ONLY "+name+") SELECT")
		if err != nil && pgpool.SQLState(err) == "" {
			return // whoever needs the session finds it broken
		}
	}
}

const touchMost = 32 // tables

func (s *Session) Close() {
	s.Backend.release()
	s.share(0)
	postgres.CloseConn(s.Conn)
}

// relation finds or makes what the session knows of the table that an 'R' message describes.
func (s *Session) relation(body []byte) (*applyRel, uint32, error) {
	id, ok := pgoutput.RelationID(body)
	if !ok {
		return nil, 0, pgoutput.ErrMalformed
	}
	if rel := s.rels[string(body[4:])]; rel != nil {
		return rel, id, nil
	}
	m, err := new(pgoutput.Parser).Parse('R', body)
	if err != nil {
		return nil, 0, err
	}
	rel := newApplyRel(m.(pgoutput.Relation), 0)
	rel.quirk = s.quirks[rel.name]
	s.rels[string(body[4:])] = rel
	return rel, id, nil
}

// send queues a statement, preparing it if it was not.
func (s *Session) send(st *applyStmt, params [][]byte, note sentStmt) error {
	s.queue(st, params, note)
	return s.pace()
}

// queue is send without a write.
func (s *Session) queue(st *applyStmt, params [][]byte, note sentStmt) {
	s.endCall()
	name := ""
	if s.waived.wary { // a name may not be ours any more
		s.fe.SendParse(&pgproto3.Parse{Query: st.sql, ParameterOIDs: st.types})
		s.bytes += len(st.sql)
	} else {
		name = s.named(st)
	}
	s.fe.SendBind(&pgproto3.Bind{PreparedStatement: name, ParameterFormatCodes: st.formats, Parameters: params})
	s.fe.SendExecute(&pgproto3.Execute{})
	for _, p := range params {
		s.bytes += len(p) + 4
	}
	s.bytes += 32
	s.sent = append(s.sent, note)
}

// pace writes what is queued if that is much, and bounds how late a failure is noticed.
func (s *Session) pace() error {
	switch {
	case len(s.sent) >= batchStmts, s.unread >= batchAhead:
		return s.drain()
	case s.bytes >= batchBytes:
		return s.Flush() // PostgreSQL works meanwhile
	}
	return nil
}

// named prepares st if it was not, and gives its name.
func (s *Session) named(st *applyStmt) string {
	if !st.parsed {
		prefix, given := usualName, &s.nstmt
		if st.lasting {
			prefix, given = lastingName, &s.nlasting
		}
		*given++
		st.name = prefix + strconv.Itoa(*given)
		s.fe.SendParse(&pgproto3.Parse{Name: st.name, Query: st.sql, ParameterOIDs: st.types})
		st.parsed = true
		s.bytes += len(st.sql)
		s.fresh = append(s.fresh, st)
	}
	s.stale = s.stale || st.old && !st.lasting
	return st.name
}

// AllRead says that all answers have been read, so that a small write cannot block.
func (s *Session) AllRead() { s.wire.idle() }

// begin queues BEGIN. All earlier answers must have been read.
func (s *Session) begin() {
	s.AllRead()
	s.queue(s.lasting("BEGIN"), nil, sentStmt{})
	s.stale = false
}

// sendOnce queues a statement that will not come again.
func (s *Session) sendOnce(sql string, note sentStmt) {
	s.endCall()
	s.fe.SendParse(&pgproto3.Parse{Query: sql})
	s.fe.SendBind(&pgproto3.Bind{})
	s.fe.SendExecute(&pgproto3.Execute{})
	s.sent = append(s.sent, note)
}

// drain writes what is queued and reads all answers.
func (s *Session) drain() error {
	if s.endCall(); len(s.sent) == 0 {
		return nil
	}
	s.fe.Send(&pgproto3.Flush{})
	if err := s.Flush(); err != nil {
		return err
	}
	return s.answers()
}

// SendQuery queues a simple query. simpleAnswer reads its result, after flush.
func (s *Session) SendQuery(sql string) { s.fe.SendQuery(&pgproto3.Query{String: sql}) }

// NextTransaction forgets the constraints that the last transaction had waived.
func (s *Session) NextTransaction() { s.waived.nextTransaction() }

func (s *Session) Flush() error {
	s.unread, s.bytes = s.unread+s.bytes, 0
	s.waits.sending(s.sent)
	if err := s.wire.flush(s.fe); err != nil {
		return &BrokenError{err}
	}
	return nil
}

// answers reads the answers to all that was sent, up to the first error.
func (s *Session) answers() error {
	defer func() { s.sent, s.unread, s.waits.answering = s.sent[:0], 0, nil }()
	for i, note := range s.sent {
		s.waits.answering = &s.sent[i]
		if err := s.answer(note); err != nil {
			return err
		}
	}
	return nil
}

func (s *Session) answer(note sentStmt) error {
	for {
		msg, err := postgres.Receive(s.Conn)
		if err != nil {
			return &BrokenError{err}
		}
		switch msg := msg.(type) {
		case *pgproto3.DataRow:
			if note.row != nil {
				note.row(msg.Values)
			}
		case *pgproto3.CommandComplete:
			if note.one {
				note.rows = 1
			}
			if note.rows > 0 && pgconn.NewCommandTag(string(msg.CommandTag)).RowsAffected() != note.rows {
				return &rowError{rel: note.rel}
			}
			return nil
		case *pgproto3.EmptyQueryResponse:
			return nil
		case *pgproto3.ErrorResponse:
			err := pgconn.ErrorResponseToPgError(msg)
			if note.call != nil {
				note = blame(note.call, err)
			}
			return &stmtError{rel: note.rel, fk: note.fk, set: note.set, err: err}
		}
	}
}

// ready reads up to ReadyForQuery.
func (s *Session) ready() error {
	for {
		msg, err := postgres.Receive(s.Conn)
		if err != nil {
			return &BrokenError{err}
		}
		if _, ok := msg.(*pgproto3.ReadyForQuery); ok {
			s.syncs--
			return nil
		}
	}
}

// sync ends a pipeline: PostgreSQL stops ignoring what comes after an error.
func (s *Session) sync() {
	s.fe.SendSync(&pgproto3.Sync{})
	s.syncs++
}

// simple runs a simple query, nothing else being on its way, and returns the first error.
func (s *Session) simple(sql string) error {
	s.fe.SendQuery(&pgproto3.Query{String: sql})
	if err := s.Flush(); err != nil {
		return err
	}
	return s.SimpleAnswer()
}

func (s *Session) SimpleAnswer() error {
	var first error
	for {
		msg, err := postgres.Receive(s.Conn)
		if err != nil {
			return &BrokenError{err}
		}
		switch msg := msg.(type) {
		case *pgproto3.ErrorResponse:
			if first == nil {
				first = &stmtError{err: pgconn.ErrorResponseToPgError(msg)}
			}
		case *pgproto3.CopyInResponse: // DDL text is no place for it
			s.fe.Send(&pgproto3.CopyFail{Message: "COPY FROM STDIN is not possible here"})
			if err := s.Flush(); err != nil {
				return err
			}
		case *pgproto3.ReadyForQuery:
			s.status = msg.TxStatus
			return first
		}
	}
}

// Rollback ends whatever transaction is open and leaves the session ready.
//
// A statement whose Parse PostgreSQL may have skipped is prepared again, under a new name.
func (s *Session) Rollback() error {
	s.sent, s.runners.next = s.sent[:0], runnerCall{}
	for _, st := range s.fresh {
		st.parsed = false
	}
	s.fresh = s.fresh[:0]
	if s.syncs == 0 {
		s.sync()
	}
	for s.status = 'T'; s.status != 'I'; { // a cancel that comes late may hit the ROLLBACK
		s.fe.SendQuery(&pgproto3.Query{String: "ROLLBACK"})
		if err := s.Flush(); err != nil {
			return err
		}
		for s.syncs > 0 {
			if err := s.ready(); err != nil {
				return err
			}
		}
		if err, broken := s.SimpleAnswer().(*BrokenError); broken {
			return err
		}
	}
	return nil
}

// settled: the transaction ended well, so what was prepared in it stays.
func (s *Session) settled() {
	for _, st := range s.fresh {
		st.old = true
	}
	s.fresh, s.stale = s.fresh[:0], false
	s.runners.called = false
}

// forget drops every prepared statement: tables have changed, or there are too many. Not while answers are on their way.
func (s *Session) forget() error {
	s.rels, s.texts = map[string]*applyRel{}, map[string]*applyStmt{}
	s.fresh = s.fresh[:0]
	if err := s.simple("DEALLOCATE ALL"); err != nil { // cancelled, perhaps: the names are still taken
		return err
	}
	s.nstmt, s.nlasting = 0, 0
	return nil
}

// rows runs a query inside the transaction and returns its rows of one column.
func (s *Session) rows(sql string, params ...string) ([]string, error) {
	if err := s.drain(); err != nil {
		return nil, err
	}
	var rows []string
	s.fe.SendParse(&pgproto3.Parse{Query: sql})
	s.fe.SendBind(&pgproto3.Bind{Parameters: postgres.Texts(params)})
	s.fe.SendExecute(&pgproto3.Execute{})
	s.sent = append(s.sent, collecting(&rows))
	err := s.drain()
	return rows, err
}

// drainToReady is drain with a Sync, after which it also waits until PostgreSQL is ready.
func (s *Session) drainToReady() error {
	s.sync()
	if err := s.Flush(); err != nil {
		return err
	}
	if err := s.answers(); err != nil {
		return err
	}
	return s.ready()
}

// collecting appends the first column of a statement's rows to rows.
func collecting(rows *[]string) sentStmt {
	return sentStmt{row: func(values [][]byte) { *rows = append(*rows, string(values[0])) }}
}

// statement is the one with this text.
func (s *Session) statement(sql string) *applyStmt {
	st := s.texts[sql]
	if st == nil {
		st = &applyStmt{sql: sql}
		s.texts[sql] = st
	}
	return st
}
