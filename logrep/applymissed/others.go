package applymissed

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/logrep"
	"mtm/logrep/internal/executor"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/payload"
)

// A node catches up on missed transactions in batches, which may span databases, but only the main database stores how far the node has come (the
// position). So the changes to each other database are prepared first, and the main database's commit, which includes the position, decides that
// they commit too. After a failure, settle finishes the prepared parts. Only DDL could make one database's part depend on another's, and a DDL
// transaction is alone in its batch.

// groupDatabases is the most databases, besides the main one, in one batch of missed transactions. It also bounds the sessions kept open for them.
const groupDatabases = 16

// part holds those transactions of a recovery batch that belong to one database.
type part struct {
	database mtm.DatabaseID
	jobs     []executor.RecoverJob
}

// split divides a recovery batch into the transactions of the main database, and one part for each other database.
func split(group []executor.RecoverJob) (home []executor.RecoverJob, others []part) {
	for _, job := range group {
		id := job.Payload.Database
		if id == mtm.HomeDatabase {
			home = append(home, job)
			continue
		}
		i := slices.IndexFunc(others, func(p part) bool { return p.database == id })
		if i < 0 {
			i, others = len(others), append(others, part{database: id})
		}
		others[i].jobs = append(others[i].jobs, job)
	}
	return home, others
}

// sessions holds recovery's open session for each database. Only one goroutine uses it.
type sessions map[mtm.DatabaseID]*executor.RecoverSession

// keep closes recovery's sessions, except that of the main database and those of the databases in which the next batch has transactions (parts).
func (all sessions) keep(parts []part) {
	for id, s := range all {
		if id != mtm.HomeDatabase && !slices.ContainsFunc(parts, func(p part) bool { return p.database == id }) {
			s.Close()
			delete(all, id)
		}
	}
}

// groupLimit returns how many missed transactions may be committed as one batch. The limit is lower if a user's logical slot must see every change:
// repeated UPDATEs of a row then cannot be collapsed into the last, and each must step over the batch's earlier row versions.
func (all sessions) groupLimit() int {
	for _, s := range all {
		if s.Feeds() {
			return feedTxns
		}
	}
	return groupTxns
}

// attempt records how far one attempt to commit a recovery batch has come.
type attempt struct {
	// session is the last one that worked on the batch of missed transactions, and so the one to clean up after an error.
	session *executor.RecoverSession
	// gathered is set if the session that was used last buffered and merged the row changes, instead of applying them one by one.
	gathered bool
	rows     uint64
}

// commit applies a batch of missed transactions atomically: it prepares each other database's share, commits the main database's, which decides the
// outcome, and then commits the others. On an error, a.session is the session that failed.
func (r *Recoverer) commit(ctx context.Context, all sessions, group []executor.RecoverJob) (a attempt, err error) {
	home, at := all[mtm.HomeDatabase], group[len(group)-1].At
	own, others := split(group)
	order, orders := payload.DatabaseOrder(group[0].Payload)
	if orders || len(all)+len(others) > groupDatabases {
		all.keep(others)
	}
	if a.session = home; orders && r.cfg.Databases != nil {
		done, err := r.cfg.Databases.Arrange(ctx, group[0].GID, order)
		if err != nil {
			return a, err
		}
		defer done()
	}
	for _, p := range others {
		if err := r.prepare(ctx, all, p, postgres.RecoveredName(at, p.database), &a); err != nil {
			return a, err
		}
	}
	together := r.use(home, own, &a)
	if err := home.RecoverGroup(ctx, own, together, at); err != nil {
		return a, err
	}
	a.rows += home.Rows
	for _, p := range others {
		s := all[p.database]
		if err := postgres.EndUser(ctx, s.Conn, postgres.RecoveredName(at, p.database), true); err != nil {
			return a, &executor.BrokenError{Err: err}
		}
		if err := s.Committed(ctx, p.jobs); err != nil {
			return a, err
		}
	}
	return a, nil
}

// use makes s the session whose lock waits are monitored, and to which an error of the attempt a is attributed. It returns a buffer that combines the
// row changes of the missed transactions jobs into multi-row statements, or nil if they are not to be combined.
func (r *Recoverer) use(s *executor.RecoverSession, jobs []executor.RecoverJob, a *attempt) *executor.Gather {
	r.mu.Lock()
	defer r.mu.Unlock()
	together := s.NewGather(jobs)
	r.busy.pid, r.busy.session, a.session, a.gathered = s.Conn.PID(), s, s, together != nil
	return together
}

func (r *Recoverer) prepare(ctx context.Context, all sessions, p part, name string, a *attempt) error {
	a.session, a.gathered = all[mtm.HomeDatabase], false
	s := all[p.database]
	if s == nil {
		var err error
		if s, err = r.connect(ctx, p.database); err != nil {
			return err
		}
		all[p.database] = s
	}
	defer postgres.Interruptible(ctx, s.Conn)()
	if err := postgres.SetOrigin(ctx, s.Conn, r.cfg.OthersOrigin()); err != nil {
		return &executor.BrokenError{Err: err}
	}
	if err := s.PrepareGroup(ctx, p.jobs, r.use(s, p.jobs, a), name); err != nil {
		return err
	}
	a.rows += s.Rows
	return releaseOrigin(ctx, s.Conn)
}

func releaseOrigin(ctx context.Context, conn *pgconn.PgConn) error {
	if err := postgres.Run(ctx, conn, "SELECT pg_replication_origin_session_reset()"); err != nil {
		return &executor.BrokenError{Err: err}
	}
	return nil
}

// settle finishes what an interrupted catch-up on missed transactions left prepared outside the cluster's main database. at is the position, among
// the missed transactions, of the last one that the main database has recorded as committed. settle commits the batches up to at, and rolls back the
// rest. conn must be in the main database, and no recovery session may be active.
func settle(ctx context.Context, cfg logrep.Config, conn *pgconn.PgConn, at uint64) error {
	if !cfg.Several() {
		return nil
	}
	rows, err := postgres.Query(ctx, conn, "SELECT gid FROM pg_prepared_xacts")
	for _, row := range rows {
		name := string(row[0])
		if of, id, ours := postgres.ParseRecoveredName(name); ours && err == nil {
			err = inDatabase(ctx, cfg, id, func(conn *pgconn.PgConn) error { return postgres.EndUser(ctx, conn, name, of <= at) })
			cfg.Catalog.Changed()
		}
	}
	if err != nil {
		return fmt.Errorf("finish the batch that recovery has left prepared: %w", err)
	}
	return eachWithPrepared(ctx, cfg, conn, func(_ mtm.DatabaseID, conn *pgconn.PgConn) error { return postgres.CarryOut(ctx, conn, cfg.Catalog) })
}

func inDatabase(ctx context.Context, cfg logrep.Config, id mtm.DatabaseID, do func(*pgconn.PgConn) error) error {
	conn, err := cfg.In(id).Connect(ctx, pgpool.Question, nil)
	if err != nil {
		return err
	}
	defer postgres.CloseConn(conn)
	return do(conn)
}

// eachWithPrepared calls do with a connection to each replicated database, other than the main one, that has a prepared transaction. Connecting
// cannot block, because no replicated rename or drop can be holding a lock on such a database.
func eachWithPrepared(ctx context.Context, cfg logrep.Config, home *pgconn.PgConn, do func(mtm.DatabaseID, *pgconn.PgConn) error) error {
	if !cfg.Several() {
		return nil
	}
	rows, err := postgres.Query(ctx, home,
		"SELECT DISTINCT r.id FROM mtm.databases r JOIN pg_database d ON d.oid = r.datoid JOIN pg_prepared_xacts x ON x.database = d.datname")
	for _, row := range rows {
		id, malformed := strconv.ParseUint(string(row[0]), 10, 64)
		if err = errors.Join(err, malformed); err == nil {
			err = inDatabase(ctx, cfg, mtm.DatabaseID(id), func(conn *pgconn.PgConn) error { return do(mtm.DatabaseID(id), conn) })
		}
	}
	return err
}
