package executor

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"mtm/internal/mtm"
	"mtm/logrep/nodestate"
	"mtm/logrep/payload"
	"mtm/logrep/pgoutput"
)

// applyTxn is one payload being applied in one transaction of a session.
//
// Small payloads go out in a single write, PREPARE TRANSACTION included. That is safe only because their statements
// are checked: each fails by itself unless it hits exactly one row, and PostgreSQL skips what follows a failure. In a
// large one the answers are counted here, before PREPARE is sent.
type applyTxn struct {
	*Session
	pathChecked bool // see checkStartPath

	job      *Job
	parser   pgoutput.Parser
	rels     map[uint32]*applyRel // by the sender's OID
	known    map[uint32][]byte    // the relation messages they came from
	checked  bool
	planning planning
	singles  int    // UPDATEs and DELETEs that were sent one by one
	stood    string // see mtm.follow_deal

	skip   int // depth of DDL whose own row changes are not applied
	replay ddlReplay

	state    *nodestate.State // what is known of tables
	deferred bool             // SET CONSTRAINTS was sent
	gather   *Gather          // what is held back
	end      groupEnd
	fk       *fkChecks // nil: foreign keys are not checked

	writer   *writer     // of the next rows; nil: not known
	waiting  waitingRow  // see takeRow
	rechecks []*applyRel // see recheck

	nrunner  int                     // how many functions runner has made
	views    map[lentView]string     // their names, see view
	viewRels map[*applyRel]*applyRel // see through
	nview    int

	quiet []string // tables that suspend has dealt with
	undo  []string // statements that enable what it has disabled
}

// Up to these limits a payload's statements are checked. Beyond them the checks cost more than the round trip that they save.
const (
	checkedBytes   = 256 << 10
	checkedSingles = 32
)

func (s *Session) newTxn(job *Job, gather *Gather) *applyTxn {
	if !s.hadJob {
		s.firstJob, s.hadJob = job.GID, true
	}
	return &applyTxn{Session: s, job: job, rels: map[uint32]*applyRel{}, known: map[uint32][]byte{}, gather: gather}
}

// Apply runs the payload and prepares it.
func (s *Session) Apply(job *Job) error {
	if s.crowded() {
		if err := s.forget(); err != nil {
			return err
		}
	}
	t := s.newTxn(job, newGather(gatherSets))
	t.fk = &fkChecks{seen: map[string]bool{}}
	t.checked = job.Payload.Spill == "" && len(job.Payload.Data) <= checkedBytes && !job.Payload.Has(mtm.PayloadDDL)
	in, err := t.open()
	if err != nil {
		return err
	}
	defer in.Close()
	s.begin()
	if err := t.frames(in); err != nil {
		return err
	}
	s.settled()
	return nil
}

// frames applies all of the payload and prepares it.
func (t *applyTxn) frames(in frameReader) error {
	var pacer nodestate.Pacer
	for {
		f, err := in.Next()
		if err == io.EOF {
			return t.prepare()
		}
		if err == nil {
			pacer.Step(&t.cfg.Catalog.Backlog, len(f.Body))
			err = t.frame(f)
		}
		if err != nil {
			return err
		}
	}
}

// prepare ends the transaction under the job's gid.
func (t *applyTxn) prepare() error {
	if err := t.endWaiting(); err != nil {
		return err
	}
	if err := t.endHeld(); err != nil {
		return err
	}
	if err := t.endRows(); err != nil {
		return err
	}
	if err := t.recheck(); err != nil {
		return err
	}
	t.dropViews()
	t.checkDeferred()
	if !t.checked {
		if err := t.drain(); err != nil {
			return err
		}
	}
	if t.job.IsCancelled() {
		return ErrCancelled
	}
	t.askForReaders()
	t.sendOnce(t.job.GID.SQL("PREPARE TRANSACTION"), sentStmt{})
	t.sync()
	t.job.Preparing = true
	if err := t.Flush(); err != nil {
		return err
	}
	if err := t.answers(); err != nil {
		return err
	}
	return t.ready()
}

// frame applies one message.
func (t *applyTxn) frame(f payload.Frame) error {
	if f.IsDerive() {
		return t.followWriter(f)
	}
	if err := t.endWaiting(); err != nil {
		return err
	}
	if f.IsLarge() {
		return t.large(f)
	}
	if t.skip > 0 && f.Kind != 'M' && f.Kind != 'R' || t.fk == nil && f.IsFootprint() { // recovery has no t.fk, and takes no such locks
		return nil
	}
	if f.Kind == 'I' || f.Kind == 'U' || f.Kind == 'D' {
		return t.takeRow(f)
	}
	if f.Kind == 'R' {
		rel, id, err := t.relation(f.Body)
		if err != nil {
			return err
		}
		t.rels[id], t.known[id] = rel, f.Body
		return nil
	}
	m, err := t.parser.Parse(f.Kind, f.Body)
	if err != nil {
		return err
	}
	if logical, is := m.(*pgoutput.Logical); is {
		if postponed, err := t.postpone(logical); postponed || err != nil {
			return err
		}
	}
	if err := t.endHeld(); err != nil {
		return err
	}
	switch m := m.(type) {
	case *pgoutput.Truncate:
		return t.truncate(m)
	case *pgoutput.Logical:
		if err := t.beforeMessage(); err != nil {
			return err
		}
		return t.logical(m)
	}
	return fmt.Errorf("%w: message %q", payload.ErrPayload, f.Kind)
}

func (t *applyTxn) rel(id uint32) (*applyRel, error) {
	if rel := t.rels[id]; rel != nil {
		return rel, nil
	}
	return nil, fmt.Errorf("%w: no relation %d", payload.ErrPayload, id)
}

func (t *applyTxn) update(m *pgoutput.Update) error {
	rel, err := t.rel(m.Relation)
	if err != nil {
		return err
	}
	if err := t.learnFacts(rel); err != nil {
		return err
	}
	m.Old, m.New = rel.strip(m.Old), rel.strip(m.New)
	c := &rowChange{rel: rel, renumbered: t.waived.renumbered[rel.name]}
	if len(rel.Columns) == 0 {
		return t.updateGenerated(c, m.OldKind == 'O')
	}
	if err := c.update(m); err != nil {
		return err
	}
	if err := t.refuseDangling(rel, m.New, c.set); err != nil {
		return err
	}
	if c.locksParents = t.canLockParents(c); !c.locksParents {
		t.refer(rel, m.New, c.set)
	}
	before := m.Old
	if m.OldKind == 0 {
		before = m.New
	}
	if err := t.holdChange(c, before, m.New); err != nil {
		return err
	}
	return t.checkIfFull()
}

func (t *applyTxn) delete(m *pgoutput.Delete) error {
	rel, err := t.rel(m.Relation)
	if err != nil {
		return err
	}
	if err := t.learnFacts(rel); err != nil {
		return err
	}
	m.Old = rel.strip(m.Old)
	c := &rowChange{rel: rel}
	if err := c.identify(m.OldKind, m.Old); err != nil {
		return err
	}
	return t.holdChange(c, m.Old, nil)
}

func (t *applyTxn) change(c *rowChange) error {
	if t.singles++; t.singles > checkedSingles {
		t.checked = false
	}
	if err := t.allowIdentity(c); err != nil {
		return err
	}
	rel := c.rel
	c.rel = t.through(rel, toChange)
	return t.sendGiven(c.given, c.stmt(t.checked || t.guarded(rel)), c.params, sentStmt{rel: rel, one: true})
}

// insert holds an INSERT back until it is clear whether it is one of many.
func (t *applyTxn) insert(body []byte) error {
	id, ok := pgoutput.RelationID(body)
	if !ok {
		return pgoutput.ErrMalformed
	}
	rel, err := t.rel(id)
	if err != nil {
		return err
	}
	if err := t.learnFacts(rel); err != nil {
		return err
	}
	if t.fk != nil && len(rel.fks) > 0 {
		row, err := t.parseRow(rel, body)
		if err != nil {
			return err
		}
		if err := t.refuseDangling(rel, row, nil); err != nil {
			return err
		}
		t.refer(rel, row, nil)
	}
	if err := t.holdInsert(rel, body); err != nil {
		return err
	}
	return t.checkIfFull()
}

func (t *applyTxn) insertRow(rel *applyRel, row pgoutput.Tuple, given string) error {
	params := make([][]byte, len(row))
	for i, v := range row {
		params[i] = v.Data
	}
	return t.sendGiven(given, t.through(rel, toInsert).insert(), params, sentStmt{rel: rel})
}

// check makes sure that row can be inserted into rel.
func (rel *applyRel) check(row pgoutput.Tuple) (pgoutput.Tuple, error) {
	row = rel.strip(row)
	if len(row) != len(rel.Columns) {
		return nil, fmt.Errorf("insert into %s: %w", rel.name, pgoutput.ErrMalformed)
	}
	for _, v := range row {
		if v.Kind != pgoutput.Text && v.Kind != pgoutput.Null {
			return nil, fmt.Errorf("insert into %s: %w", rel.name, pgoutput.ErrMalformed)
		}
	}
	return row, nil
}

// truncate empties tables. PostgreSQL lists every one, partitions and children too, but for partitioned tables themselves and what is not
// logged. If such a one refers to a table in the list it was emptied as well, or the statement would have failed: CASCADE does it here.
func (t *applyTxn) truncate(m *pgoutput.Truncate) error {
	t.mayRun(anyCode) // the indexes of the tables that it cascades to are rebuilt too
	names := make([]string, 0, len(m.Relations))
	for _, id := range m.Relations {
		rel, err := t.rel(id)
		if err != nil {
			return err
		}
		t.forgetReferences(rel)
		kind, err := t.rows("SELECT relkind FROM pg_catalog.pg_class WHERE oid = pg_catalog.to_regclass($1)", rel.name)
		if err != nil {
			return err
		}
		if len(kind) == 1 && kind[0] == "p" {
			names = append(names, rel.name)
		} else {
			names = append(names, "ONLY "+rel.name)
		}
	}
	feeds, err := t.feeds()
	if err != nil {
		return err
	}
	if m.RestartIdentity || feeds { // for their sequences; and publish_via_partition_root leaves out the TRUNCATE of a partition
		parents, err := t.lockWholePartitioned(names)
		if err != nil {
			return err
		}
		names = append(parents, names...)
	}
	t.settle()
	t.resume()
	tables := make([]string, len(names))
	for i, name := range names {
		tables[i] = strings.TrimPrefix(name, "ONLY ")
	}
	if feeds {
		if err := t.refuseMissedTruncate(tables); err != nil {
			return err
		}
	}
	if err := t.disable("SELECT mtm.disable_truncate_triggers($1)", string(textArray(tables))); err != nil {
		return err
	}
	sql := "TRUNCATE " + strings.Join(names, ", ")
	if m.RestartIdentity {
		sql += " RESTART IDENTITY"
	}
	cascades := m.Cascade || !feeds
	if !cascades { // a consumer may repeat the option on its own tables
		others, err := t.rows("SELECT 1 FROM pg_catalog.pg_constraint WHERE confrelid = ANY ($1::pg_catalog.regclass[]) "+
			"AND conrelid <> ALL ($1::pg_catalog.regclass[])", string(textArray(tables)))
		if err != nil {
			return err
		}
		cascades = len(others) > 0
	}
	if cascades {
		sql += " CASCADE"
	}
	t.sendOnce(sql, sentStmt{})
	t.resume()
	return nil
}

// lockWholePartitioned is wholePartitioned under their locks: the origin may have had none, so that a partition can be attached meanwhile.
func (t *applyTxn) lockWholePartitioned(tables []string) ([]string, error) {
	locked, err := t.wholePartitioned(tables)
	if err != nil || len(locked) == 0 {
		return nil, err
	}
	t.sendOnce("LOCK TABLE ONLY "+strings.Join(locked, ", ONLY "), sentStmt{})
	whole, err := t.wholePartitioned(tables)
	return slices.DeleteFunc(whole, func(name string) bool { return !slices.Contains(locked, name) }), err
}

// wholePartitioned lists the partitioned tables of which every leaf is among tables, as truncate names them.
func (t *applyTxn) wholePartitioned(tables []string) ([]string, error) {
	quoted := make([]string, len(tables))
	for i, name := range tables {
		quoted[i] = mtm.QuoteLiteral(strings.TrimPrefix(name, "ONLY "))
	}
	return t.rows("WITH listed AS (SELECT pg_catalog.to_regclass(n) AS r FROM pg_catalog.unnest(ARRAY[" + strings.Join(quoted, ", ") +
		"]::pg_catalog.text[]) n) SELECT DISTINCT pg_catalog.quote_ident(n.nspname) || '.' || pg_catalog.quote_ident(c.relname) " +
		"FROM listed, pg_catalog.pg_partition_ancestors(r) a (relid) JOIN pg_catalog.pg_class c ON c.oid = a.relid " +
		"JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace WHERE c.relkind = 'p' AND NOT EXISTS (" +
		"SELECT FROM pg_catalog.pg_partition_tree(a.relid) l WHERE l.isleaf AND l.relid NOT IN (SELECT r FROM listed))")
}
