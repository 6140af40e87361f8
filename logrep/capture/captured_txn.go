package capture

import (
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"

	"mtm/internal/contract/note"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgname"
	"mtm/logrep/internal/ddltext"
	"mtm/logrep/internal/largeobj"
	"mtm/logrep/internal/readback"
	"mtm/logrep/internal/rowkeys"
	"mtm/logrep/payload"
	"mtm/logrep/pgoutput"
)

// relation is what capture remembers of a table: its last relation message and whether its changes are replicated.
type relation struct {
	body       []byte // of the 'R' message
	name       string // schema.table
	replicated bool
	own        *pgoutput.Relation // of a table of ours whose rows speak to the other nodes; else nil
	naming     namingColumns
	columns    []pgoutput.Column
	fragile    fragileColumns
	serial     uint64 // its place among the relation messages of the stream
	subxid     uint32 // the subtransaction that a streamed one came with
}

// heldDeal is a message with payload.PrefixDeal. It follows its DDL statement, which messages about further sequences may yet overtake.
type heldDeal struct {
	subxid uint32
	body   []byte
}

// capturedTxn is one transaction on its way out of the slot.
type capturedTxn struct {
	out     *payload.Writer // nil: only counted, nobody wants the content
	rels    map[uint32]*relation
	wrote   map[uint32]*relation // which relation message the payload holds last
	changes map[uint32]int       // what is replicated in it, by sub-transaction (0 if it is not streamed)
	draws   map[uint32]int       // how many of those only move sequences, which no rollback undoes
	rows    int                  // that the walsender has sent of it
	aborted []uint32
	flags   mtm.PayloadFlags
	origin  bool        // this node applied it for another
	table   string      // the first replicated table it changed
	ddl     []byte      // a DDL statement whose end has not come yet
	ddlXID  uint32      // … and its sub-transaction
	deals   []heldDeal  // … and its deals
	before  bool        // what changes now comes before it: event triggers do it
	open    mtm.GID     // a session says that it holds it open, and that this is all
	xid     uint64      // … and its transaction id
	openAt  mtm.LSN     // … and where it says so
	hazard  note.Hazard // … and why its COMMIT may fail
	told    bool        // … and it was delivered
	late    bool        // … and it changed something all the same
	claims  bool        // … or so it says: that cannot be verified of an earlier life

	imported   bool   // its session has a replication origin, ours or a client's
	emitted    bool   // it holds a logical message of its client's
	beforeXID  uint32 // the subtransaction that set before
	subxacts   subxacts
	messages   streamedMessages
	forged     bool // somebody other than the gateway has called mtm.announce
	unreadable bool // one of its rows of mtm.said could not be decrypted
	ahead      yielding
	large      largeobj.Tally
	names      writtenNames
	values     readback.Check
	ddlMessage []byte         // the content of ddl
	updates    []mtm.LSN      // see rowkeys.Payload
	onlyChecks bool           // see rowkeys.Payload
	mayWait    bool           // its delivery may wait for the keys of its locked rows, while later transactions pass
	locks      *rowkeys.Locks // those for which it waits

	refusal   *mtm.Error     // of a transaction that a user prepared, for its announcement
	announced []announcement // of what users prepared
	orders    map[uint32]int // how many it holds of what is to become of such transactions, by sub-transaction
}

func newCapturedTxn(out *payload.Writer) *capturedTxn {
	return &capturedTxn{
		out: out, rels: map[uint32]*relation{}, wrote: map[uint32]*relation{}, changes: map[uint32]int{}, orders: map[uint32]int{},
		draws: map[uint32]int{},
	}
}

// replicated reports whether anything in it concerns other nodes.
func (t *capturedTxn) replicated() bool {
	for _, n := range t.changes {
		if n > 0 {
			return true
		}
	}
	return false
}

// onlyDraws reports whether the other nodes would get nothing of it that a rollback undoes.
func (t *capturedTxn) onlyDraws() bool {
	for subxid, n := range t.changes {
		if n > t.draws[subxid] {
			return false
		}
	}
	return !t.emitted && t.ddl == nil
}

// change adds a row change or truncate of rels, writing their relation messages first where the payload lacks them.
func (t *capturedTxn) change(subxid uint32, kind byte, body []byte, rels ...*relation) error {
	t.changes[subxid]++
	t.late = t.late || t.told
	if t.table == "" {
		t.table = rels[0].name
	}
	if t.out == nil {
		return nil
	}
	if !t.before {
		if err := t.sendDDL(); err != nil {
			return err
		}
	}
	for _, rel := range rels {
		id, _ := pgoutput.RelationID(rel.body)
		if t.wrote[id] == rel {
			continue
		}
		if err := t.out.Frame(0, 'R', rel.body); err != nil {
			return err
		}
		t.wrote[id] = rel
	}
	return t.out.Frame(subxid, kind, body)
}

// said takes what was certainly said by mtm itself: DDL travels, mtm's own notes to itself are heeded.
func (t *capturedTxn) said(subxid uint32, m *pgoutput.Logical) error {
	if m.Prefix != payload.PrefixDerive {
		t.subxacts.steers(subxid)
	}
	switch m.Prefix {
	case payload.PrefixDerive: // no change by itself
		t.names.derives = true
	case payload.PrefixDDL:
		if err := t.sendDDL(); err != nil {
			return err
		}
		m.Content = ddltext.RunningStatement(m.Content)
		t.ddlMessage = slices.Clone(m.Content)
		t.ddl, t.ddlXID, t.before = logicalBody(m), subxid, false
		return nil
	case payload.PrefixDDLBefore, payload.PrefixDDLRun:
		t.before, t.beforeXID = m.Prefix == payload.PrefixDDLBefore, subxid
		return nil
	case payload.PrefixDDLEnd:
		if scope := string(m.Content); t.ddl != nil && t.deals == nil && (scope == payload.ScopeTemporary || scope == payload.ScopeNothing) {
			t.ddl = nil // it is about this session's own objects, or IF EXISTS found none
			return nil
		}
		if err := t.sendDDL(); err != nil {
			return err
		}
	case payload.PrefixRows, payload.PrefixMissing:
		t.names.addComputed(m.Content)
		fallthrough
	case payload.PrefixBounds, payload.PrefixReport:
		if m.Prefix == payload.PrefixReport {
			t.names.addReport(m.Content)
		}
		if err := t.sendDDL(); err != nil {
			return err
		}
	case payload.PrefixHead, payload.PrefixDeal: // the first overtakes the DDL statement that is running, whose replay depends on it
		t.defines(0)
		t.changes[subxid]++
		t.late = t.late || t.told
		if m.Prefix == payload.PrefixDeal && t.ddl != nil {
			t.deals = append(t.deals, heldDeal{subxid, logicalBody(m)})
			return nil
		}
	case payload.PrefixSetting, payload.PrefixDatabase:
		t.defines(mtm.PayloadBound) // caches of the settings are read again
		fallthrough
	case payload.PrefixSetval, payload.PrefixBlock, mtm.DrawnPrefix:
		if err := t.sendDDL(); err != nil {
			return err
		}
		t.changes[subxid]++
		if m.Prefix == payload.PrefixSetval || m.Prefix == mtm.DrawnPrefix {
			t.draws[subxid]++
		}
		t.late = t.late || t.told
	case mtm.FootprintPrefix:
		return t.footprint(subxid, m)
	case payload.PrefixObjects, payload.PrefixPages:
		return t.largeMessage(subxid, m)
	case mtm.OpenPrefix:
		t.sayOpen(string(m.Content))
		t.openAt = mtm.LSN(m.LSN)
		return nil
	case payload.PrefixRecovered:
		t.origin = true
		return nil
	default:
		return nil
	}
	if t.out == nil {
		return nil
	}
	return t.out.Frame(subxid, 'M', logicalBody(m))
}

// logicalBody is m as the other nodes get it.
func logicalBody(m *pgoutput.Logical) []byte { return pgoutput.Append(nil, m, false, 0)[1:] }

// sayOpen reads a message with prefix mtm.OpenPrefix.
func (t *capturedTxn) sayOpen(text string) {
	words := strings.Fields(text[:min(len(text), 128)])
	if len(words) < 2 {
		return
	}
	gid, ours := mtm.ParseGID(words[0])
	xid, err := strconv.ParseUint(words[1], 10, 64)
	if ours && err == nil {
		t.open, t.xid, t.hazard = gid, xid, note.Hazard(strings.Join(words[2:], " "))
	}
}

// sendDDL adds the DDL statement whose end has not come yet, now that it is to be sent.
func (t *capturedTxn) sendDDL() error {
	body, deals := t.ddl, t.deals
	if t.ddl, t.deals = nil, nil; body == nil {
		return nil
	}
	t.defines(0)
	t.names.addDDL(t.ddlMessage)
	t.changes[t.ddlXID]++
	t.late = t.late || t.told
	if t.table == "" {
		t.table = "DDL"
	}
	if t.out == nil {
		return nil
	}
	err := t.out.Frame(t.ddlXID, 'M', body)
	for _, deal := range deals {
		err = errors.Join(err, t.out.Frame(deal.subxid, 'M', deal.body))
	}
	return err
}

// noteFlags reads the words of a note: wait=off (or false, 0, no), isolation=serializable.
func noteFlags(text string) (flags mtm.PayloadFlags) {
	words := strings.FieldsFunc(text, func(r rune) bool { return strings.ContainsRune(" \t\r\n,;", r) })
	for _, w := range words {
		name, value, _ := strings.Cut(w, "=")
		switch pgname.Fold(value) {
		case "off", "false", "0", "no":
			if name == "wait" {
				flags |= mtm.PayloadWaitLocal
			}
		case "serializable":
			if name == "isolation" {
				flags |= mtm.PayloadSerializable
			}
		}
	}
	return flags
}

// rollbackTo takes back one sub-transaction, at the point of the stream where it was aborted.
func (t *capturedTxn) rollbackTo(subxid uint32) {
	maps.DeleteFunc(t.rels, func(_ uint32, rel *relation) bool { return rel.subxid == subxid }) // PostgreSQL describes them again
	if t.ddlXID == subxid {
		t.ddl, t.deals = nil, nil
	}
	t.before = t.before && t.beforeXID != subxid
	t.discard(subxid)
}

// discard takes back the changes of an aborted sub-transaction, at any time before finish.
func (t *capturedTxn) discard(subxid uint32) {
	delete(t.changes, subxid)
	delete(t.draws, subxid)
	delete(t.orders, subxid)
	delete(t.subxacts.open, subxid)
	t.messages.abort(subxid)
	t.values.Discard(subxid)
	t.announced = slices.DeleteFunc(t.announced, func(a announcement) bool { return a.subxid == subxid })
	t.aborted = append(t.aborted, subxid)
	t.out.RolledBack(subxid)
}

func (t *capturedTxn) finish() (mtm.Payload, error) {
	if err := t.sendDDL(); err != nil {
		return mtm.Payload{}, err
	}
	if !t.replicated() && !t.emitted {
		t.flags |= mtm.PayloadEmpty
	}
	return t.out.Finish(t.aborted, t.flags)
}

func (t *capturedTxn) abort() error {
	if t == nil || t.out == nil {
		return nil
	}
	return t.out.Abort()
}

// defines notes that the transaction changes a definition, and has those flags too.
func (t *capturedTxn) defines(also mtm.PayloadFlags) {
	t.flags = t.flags&^mtm.PayloadUsersRows | mtm.PayloadDDL | also
}
