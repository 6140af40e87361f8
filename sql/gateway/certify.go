package gateway

import (
	"encoding/hex"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"mtm"
	"mtm/sql/statement"
)

// A SERIALIZABLE transaction emits the tables that it read and wrote just before PREPARE TRANSACTION, in the same write. The gateway gets
// them too, and has them certified before it reports the transaction as prepared.

// Certifier checks SERIALIZABLE transactions against those of other nodes. No method blocks.
type Certifier interface {
	// Mark is the present moment. It never decreases.
	Mark() uint64
	// Certify aborts gid if it conflicts with a remote transaction, now or later. Its snapshot was taken after Mark gave since,
	// and has the announcements pending, but not the ends of those users' prepared transactions.
	// It comes between Commits.Permit and Commits.Prepared; Commits.Wait reports the abort.
	Certify(gid mtm.GID, since uint64, access mtm.Access, pending []mtm.GID)
	// Abort takes the place of Certify for a transaction that cannot be checked.
	Abort(gid mtm.GID, cause *mtm.Error)
}

// serialState is what a session needs to have its transactions certified. It belongs to the client's goroutine, which changes since under
// session.mu.
type serialState struct {
	since    uint64 // Certifier.Mark, before the snapshot of the open transaction
	begun    bool   // the last unit was a BEGIN alone, which takes no snapshot
	likely   bool   // the session has asked for SERIALIZABLE; others are spared accessText
	enforced bool   // the setting was on when the commit began
}

// settingIsolation is read at the start of a session.
const settingIsolation setting = "default_transaction_isolation"

// accessPrefix begins the answer to accessText. A footprint follows, in hexadecimal so that client_encoding does not matter,
// and then the users' prepared transactions that the snapshot shows.
const accessPrefix = "access "

// accessText emits the footprint of a serializable transaction, and gives no row for another.
//
// Reads are its predicate locks, which outlast a rollback to a savepoint. Those of the session's earlier transactions are told apart by the
// virtual transaction ID. Names come from PostgreSQL's caches, since the snapshot may be older than a table. A relation that cannot be
// named has the empty name, which stands for all tables.
var accessText = strings.NewReplacer(" = ", " OPERATOR(pg_catalog.=) ", " <> ", " OPERATOR(pg_catalog.<>) ", " || ", " OPERATOR(pg_catalog.||) ").Replace(`
WITH locks AS MATERIALIZED (
	SELECT relation, mode, virtualtransaction FROM pg_catalog.pg_locks WHERE pid = pg_catalog.pg_backend_pid()
), used AS (
	SELECT DISTINCT l.mode = 'SIReadLock' AS read,
		COALESCE((SELECT i.indrelid FROM pg_catalog.pg_index i WHERE i.indexrelid = l.relation), l.relation) AS relation
	FROM locks l
	WHERE l.relation IS NOT NULL AND l.mode = ANY ('{SIReadLock,RowExclusiveLock,AccessExclusiveLock}'::pg_catalog.text[])
		AND l.virtualtransaction = (SELECT virtualtransaction FROM locks WHERE mode <> 'SIReadLock' LIMIT 1)
), named AS (
	SELECT u.read, CASE WHEN o.type = 'table' AND o.object_names IS NOT NULL
		THEN pg_catalog.json_build_object('schema', o.object_names[1], 'name', o.object_names[2]) ELSE '{}' END AS name
	FROM used u, pg_catalog.pg_identify_object_as_address('pg_catalog.pg_class'::pg_catalog.regclass::pg_catalog.oid, u.relation, 0) o
	WHERE o.object_names IS NULL OR o.object_names[1] <> ALL ('{` + ownSchema + `,pg_catalog,pg_toast}'::pg_catalog.text[])
		AND (o.type = 'index' AND u.read OR pg_catalog.pg_relation_is_publishable(u.relation))
), footprint AS MATERIALIZED (
	SELECT pg_catalog.convert_to(pg_catalog.json_build_object('access', pg_catalog.json_build_object(
		'reads', pg_catalog.json_agg(name) FILTER (WHERE read), 'writes', pg_catalog.json_agg(name) FILTER (WHERE NOT read)
	))::pg_catalog.text, 'UTF8') AS content FROM named
)
SELECT pg_catalog.concat('` + accessPrefix + `', pg_catalog.encode(content, 'hex'), ' ', (SELECT pg_catalog.string_agg(gid, ' ') FROM mtm.prepared)),
	pg_catalog.pg_logical_emit_message(true, '` + mtm.FootprintPrefix + `', pg_catalog.convert_to($1::pg_catalog.text || ' ', 'UTF8') || content)
FROM footprint WHERE pg_catalog.current_setting('transaction_isolation') = 'serializable'`)

var errUnseenIsolation = &mtm.Error{
	Code: mtm.CodeSerialization, Msg: "could not serialize access because the isolation level was set indirectly",
	Detail: "The gateway did not collect what the transaction read. It does for the session's later transactions.",
	Hint:   "The transaction might succeed if retried.",
}

func (s *Server) certifies() bool { return s.conf.Certifier != nil && s.clusterLocks() }

// noteIsolation looks in the statements of text for what chooses SERIALIZABLE.
func (s *session) noteIsolation(stmts []*statement.Statement, text string) {
	serial, configures := &s.commit.serial, false
	for _, st := range stmts {
		configures = configures || slices.Contains(st.Body.Calls, "set_config")
		if st.Kind != statement.Begin && st.Kind != statement.Session {
			continue
		}
		serial.likely = serial.likely || strings.Contains(strings.ToLower(st.Text(text)), "serializable")
	}
	serial.likely = serial.likely || configures && strings.Contains(strings.ToLower(text), "transaction_isolation")
}

// noteImport moves the mark back if st, which is about to run, imports the snapshot of another open transaction.
func (s *session) noteImport(st *statement.Statement) {
	if st.Has(statement.ImportsSnapshot) {
		oldest := s.srv.oldestMark()
		s.mu.Lock()
		s.commit.serial.since = min(s.commit.serial.since, oldest)
		s.mu.Unlock()
	}
}

// oldestMark precedes the snapshots of all open transactions.
func (s *Server) oldestMark() uint64 {
	if s.conf.Certifier == nil {
		return 0
	}
	oldest := s.conf.Certifier.Mark()
	s.mu.Lock()
	sessions := slices.Collect(maps.Values(s.sessions))
	s.mu.Unlock()
	for _, sess := range sessions {
		sess.mu.Lock()
		if sess.tx.began {
			oldest = min(oldest, sess.commit.serial.since)
		}
		sess.mu.Unlock()
	}
	return oldest
}

// markSnapshot notes that the session has no snapshot now. A call that is left out only causes needless aborts.
func (s *session) markSnapshot() {
	if c := s.srv.conf.Certifier; c != nil {
		s.mu.Lock()
		s.commit.serial.since = c.Mark()
		s.mu.Unlock()
	}
}

// markBetweenUnits is markSnapshot, if no transaction has a snapshot. All answers must be in.
func (s *session) markBetweenUnits() {
	if !s.ext.open && (s.commit.serial.begun || s.status() == 'I') {
		s.markSnapshot()
	}
	s.commit.serial.begun = false
}

// markBeforeBegin is markSnapshot for a BEGIN in the extended protocol, which may have waited for the winner of the last conflict.
func (s *session) markBeforeBegin() {
	if !s.ext.ran && !s.ext.sent {
		s.markSnapshot()
	}
}

// injectAccess appends check, which answers with the isolation level, and what a serializable transaction needs around it. No other
// statement that answers may follow before PREPARE TRANSACTION. Deferred triggers read and write too, so they run first, and in a statement
// of their own: users' code could read the token from its error context.
func (s *session) injectAccess(check injected) {
	serial := &s.commit.serial
	serial.enforced = s.srv.certifies()
	if !serial.enforced || !serial.likely {
		s.inject(check, roleAsk)
		return
	}
	s.inject(injImmediate, roleOurs)
	s.inject(check, roleAsk)
	s.inject(injAccess, roleAsk)
}

// certify has a prepared transaction checked if it is serializable. answer is that of the statements of injectAccess.
func (s *session) certify(gid mtm.GID, answer string) {
	serial := &s.commit.serial
	if !serial.enforced {
		s.warnSerializable(answer)
		return
	}
	if answer == "read committed" || answer == "repeatable read" || answer == "read uncommitted" {
		return
	}
	serial.likely = true
	if access, pending, ok := parseAccess(answer); ok {
		s.srv.conf.Certifier.Certify(gid, serial.since, access, pending)
	} else {
		s.srv.conf.Certifier.Abort(gid, errUnseenIsolation)
	}
}

// parseAccess reads the answer to accessText.
func parseAccess(answer string) (access mtm.Access, pending []mtm.GID, ok bool) {
	rest, found := strings.CutPrefix(answer, accessPrefix)
	encoded, names, _ := strings.Cut(rest, " ")
	content, err := hex.DecodeString(encoded)
	var f mtm.Footprint
	if !found || err != nil || json.Unmarshal(content, &f) != nil || f.Access == nil {
		return access, nil, false
	}
	for name := range strings.FieldsSeq(names) {
		if gid, ours := mtm.ParseUserName(name); ours {
			pending = append(pending, gid)
		}
	}
	return *f.Access, pending, true
}
