package statement

// Kind is what a statement means to a session.
type Kind uint8

// The kinds.
const (
	Unknown        Kind = iota // the lexer refused it, or it begins like nothing we know
	Begin                      // BEGIN, START TRANSACTION
	Commit                     // COMMIT, END
	Rollback                   // ROLLBACK, ABORT
	Savepoint                  // SAVEPOINT, RELEASE, ROLLBACK TO
	PrepareTx                  // PREPARE TRANSACTION
	FinishPrepared             // COMMIT PREPARED, ROLLBACK PREPARED
	Read                       // writes nothing by its looks
	Write                      // changes or locks rows, or may, as CALL does
	CopyFrom                   // COPY … FROM
	DDL                        // changes the catalog on all nodes
	TempDDL                    // creates a temporary object, on this node only
	Local                      // maintenance of this node: VACUUM, ALTER SYSTEM, CREATE DATABASE
	Session                    // SET, SHOW, PREPARE, LISTEN: touches the session only
	Refused                    // cannot be done in a cluster (yet)
)

var kindNames = [...]string{
	"unknown", "begin", "commit", "rollback", "savepoint", "prepare transaction", "finish prepared", "read", "write",
	"copy from", "ddl", "temporary ddl", "local", "session", "refused",
}

// String is the kind in words.
func (k Kind) String() string { return kindNames[k] }

// Flags say more of a statement, or of its code.
type Flags uint64

// The flags.
const (
	AccessMode       Flags = 1 << iota // Begin, or SET TRANSACTION: says READ ONLY or READ WRITE
	ReadOnly                           // … and it is READ ONLY
	Chain                              // AND CHAIN
	PlainDML                           // a top-level INSERT, UPDATE, DELETE or MERGE: no row is sent before it has done its work
	Temporary                          // its transaction cannot be prepared; unless it is a Session, nor may later ones of the session
	ShowsReadOnly                      // names transaction_read_only or default_transaction_read_only
	ShowsPrepared                      // names pg_prepared_statements
	Show                               // Session: SHOW
	Unguarded                          // Local: does not run under default_transaction_read_only
	OwnSchema                          // Read: takes rows from functions and tables of schema mtm only
	Concurrently                       // DDL: says CONCURRENTLY, which Hide takes out; only outside of a block
	Routine                            // DDL: creates a function or procedure
	Exclusive                          // names a catalog in a statement that could lock it for good
	Commits                            // FinishPrepared: COMMIT PREPARED
	MayListen                          // DO: names LISTEN, so that it may do that
	Roles                              // DDL: ALTER DATABASE, ALTER ROLE … RESET ALL, or a DO that may change roles; the other nodes are told what became of them
	Lasting                            // PREPARE, DEALLOCATE, FETCH, MOVE, CLOSE: no rollback undoes it
	Everywhere                         // Local: REINDEX CONCURRENTLY, which every node runs for itself
	Fires                              // Local: event triggers fire
	ResetsAll                          // Session: RESET ALL, DISCARD ALL
	DeallocatesAll                     // Session: DEALLOCATE ALL
	ChecksClient                       // may set client_connection_check_interval
	SetsGuard                          // DDL: ALTER DATABASE, or a DO with one, that may change default_transaction_read_only
	ImportsSnapshot                    // Session: SET TRANSACTION SNAPSHOT
	BlockOnly                          // Read: PostgreSQL refuses it outside a transaction block
	Holds                              // Read: DECLARE … WITH HOLD
	DiscardsAll                        // Session: DISCARD ALL
	SwitchesTriggers                   // DDL: ALTER TABLE that does nothing but ENABLE or DISABLE TRIGGER
	AsksForLocks                       // it calls advisory lock functions, and Locking redirects each of those calls
	Maintains                          // Local: VACUUM, REINDEX, CLUSTER, REPACK or CHECKPOINT, as Verb says
	Notifies                           // Session: NOTIFY

	// These are in Code.Flags, since a routine can have them too.

	HasClause       // it has a locking clause
	Seeds           // it sets the seed of random() as a setting
	SetsLockTimeout // it changes lock_timeout, if only for the transaction
	Truncates       // it runs TRUNCATE
	RunsNotify      // it runs NOTIFY
	EmptiesAtCommit // it says ON COMMIT DELETE ROWS
	DrawsComputed   // it computes the sequence that it passes to nextval()
	SetsComputed    // or to setval()
)

// Has reports whether all of f is set, in the statement or in its code.
func (s *Statement) Has(f Flags) bool { return (s.Flags|s.Body.Flags)&f == f }

// SaysReadOnly reports whether it declares its transaction READ ONLY.
func (s *Statement) SaysReadOnly() bool { return s.Has(AccessMode | ReadOnly) }

// Unguards reports whether it may see or end default_transaction_read_only = on, or what that gives the transaction: what follows it in one
// transaction may write then.
func (s *Statement) Unguards() bool { return s.Flags&(ShowsReadOnly|AccessMode) != 0 }

// MindsBlock reports whether PostgreSQL takes the statement only in a transaction block, or only outside of one.
func (s *Statement) MindsBlock() bool {
	return s.Flags&(BlockOnly|Concurrently|Everywhere|DiscardsAll) != 0 || s.Kind == Local && (s.Verb == "vacuum" || s.Flags&(Unguarded|Fires) == Unguarded)
}

// AltersSystem reports whether it is ALTER SYSTEM.
func (s *Statement) AltersSystem() bool {
	return s.Kind == Local && s.Verb == "alter" && !s.Has(Unguarded)
}

// SetsMode reports whether it is a SET or RESET of such a thing, and no SHOW.
func (s *Statement) SetsMode() bool { return s.Kind == Session && s.Unguards() && !s.Has(Show) }

// EndsBlock reports whether it ends the block that it is in, whether it succeeds or fails, and is no ROLLBACK.
func (s *Statement) EndsBlock() bool { return s.Kind == Commit || s.Kind == PrepareTx }

// ReadsOrWrites reports whether the statement touches data, so that a node that is out of date must refuse it.
func (s *Statement) ReadsOrWrites() bool {
	switch s.Kind {
	case Read:
		return !s.Has(OwnSchema)
	case Write, CopyFrom, DDL, TempDDL, Unknown:
		return true
	}
	return false
}
