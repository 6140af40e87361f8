package gateway

import (
	"strings"
	"time"

	"mtm/sql/statement"
)

// transaction is the state of the session's transaction in PostgreSQL, and what decides how it can commit.
//
// session.mu guards it. PostgreSQL's goroutine records what has happened; the client's, what a statement is about to do.
type transaction struct {
	status byte // I, T or E, at the last ReadyForQuery
	began  bool // PostgreSQL is in a transaction block, also where no ReadyForQuery has said so
	undone bool // what ran last has failed, or was rolled back
	block  block
	tables tableLocks // until reviewTables

	beganAt time.Time // of the block

	// These outlast the transaction.
	temporary    bool // a transaction of this session may be such as cannot be prepared
	sessionLocks bool // the session may hold advisory locks beyond its transactions
}

// block is what the open transaction block did.
type block struct {
	readOnly  bool   // BEGIN READ ONLY
	ran       bool   // some statement ran that may have written
	wrote     bool   // some statement wrote, by its tag
	ddl       bool   // the other nodes must run a DDL statement
	temporary bool   // PostgreSQL cannot prepare it, as far as can be told
	native    bool   // PostgreSQL itself began it, by ROLLBACK AND CHAIN
	forgot    bool   // RESET ALL may have undone what says that it ran DDL in a function
	chain     string // the characteristics with which we began it, for AND CHAIN
	locked    bool   // it may hold table locks that no change stands for
	alters    bool   // it has run ALTER, DO or CALL
	tableLock bool   // it has run TRUNCATE or LOCK TABLE

	effects statement.Effects // what its statements may have done out of sight
	defined statement.Code    // in the functions, triggers and rules that it has created
	called  []string          // the user's functions that its statements name
	reach   reach
}

// ready records the status of a ReadyForQuery.
func (t *transaction) ready(status byte) {
	t.status, t.began = status, status != 'I'
	t.tables.doubt(status != 'T')
	if status == 'I' {
		t.block = block{}
	}
}

// completed records that a statement, the client's or ours, ended with tag.
func (t *transaction) completed(e expect, tag string) {
	t.undone = tag == "ROLLBACK"
	t.tables.doubt(tag == "ROLLBACK" || tag == "COMMIT")
	switch tag {
	case "BEGIN", "START TRANSACTION":
		if !t.began {
			t.beganAt = time.Now()
		}
		t.began = true
	case "COMMIT", "PREPARE TRANSACTION": // a ROLLBACK may be one to a savepoint
		t.began, t.beganAt = e.chain, time.Now()
	}
}

// noteTag learns from a command's tag what the block did.
func (t *transaction) noteTag(e expect, tag string) {
	switch word, count, _ := strings.Cut(tag, " "); word {
	case "INSERT", "UPDATE", "DELETE", "MERGE":
		t.block.ran = true
		t.block.wrote = t.block.wrote || !strings.HasSuffix(count, " 0") && count != "0"
	case "SET", "SHOW", "BEGIN", "START", "SAVEPOINT", "RELEASE", "ROLLBACK", "COMMIT", "DECLARE", "CLOSE", "":
	case "RESET":
		t.block.forgot = true
	case "PREPARE", "DEALLOCATE", "DISCARD", "LISTEN", "UNLISTEN", "NOTIFY":
		t.temporary = t.temporary && tag != "DISCARD ALL" // which no block can undo
	default:
		t.block.ran = true
		t.block.alters = t.block.alters || word == "ALTER" || word == "DO" || word == "CALL"
		t.block.tableLock = t.block.tableLock || word == "TRUNCATE" || word == "LOCK"
		t.block.wrote = t.block.wrote || strings.HasPrefix(tag, "TRUNCATE") || word == "COPY" && !e.read
	}
}

// unpreparable reports whether a transaction of this session with those effects may be refused by PREPARE TRANSACTION.
func (t *transaction) unpreparable(e statement.Effects) bool {
	return e&statement.Unpreparable != 0 || e&statement.Undoes != 0 && t.temporary || e&statement.TransactionLock != 0 && (t.sessionLocks || e&statement.SessionLock != 0)
}

// onlyReads reports whether the block was begun READ ONLY and has written nothing. AND CHAIN begins the next one likewise.
func (s *session) onlyReads() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	b := s.tx.block
	return b.readOnly && !b.wrote && !b.ddl && (s.params.strictReadOnly || !b.ran && !b.forgot)
}

// setBlock notes whether nothing in the block can write: it was begun READ ONLY, and no SET, which may have made it READ WRITE, came since. One that was
// made READ ONLY later may have written before, or be as it was after ROLLBACK TO SAVEPOINT.
func (s *session) setBlock(readOnly bool) {
	s.mu.Lock()
	s.tx.block.readOnly = readOnly
	s.mu.Unlock()
}

// newBlock is setBlock for one that begins. Another may have ended in the same batch: what is known of that one says nothing of this one, but that it
// wrote, which would only be asked once more.
func (s *session) newBlock(readOnly bool) {
	s.mu.Lock()
	s.tx.block.readOnly, s.tx.block.native, s.tx.block.chain = readOnly, false, ""
	s.mu.Unlock()
}
