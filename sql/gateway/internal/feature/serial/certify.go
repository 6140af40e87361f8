// Package serial makes SERIALIZABLE hold across nodes. A serializable transaction emits the list of tables that it read and wrote just before PREPARE
// TRANSACTION, in the same network write. The gateway gets that list too, and has it checked before it reports the transaction as prepared: a
// read-write conflict with a transaction of another node can abort it.
package serial

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgname"
	"mtm/sql/gateway/api"
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/gateway/internal/own"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// access sends the other nodes the tables that a serializable transaction read and wrote (its footprint), for their conflict checks. At other
// isolation levels it returns no row. The result is plan.AccessPrefix, the footprint in hexadecimal, and the clients' PREPARE TRANSACTIONs that the
// snapshot shows as pending.
//
// The gateway predicts which tables the transaction may have written ($2), read in its own backend ($3), or read in parallel workers ($4). The
// session's statistics counters show which it really has, but miss the workers. So if a table of $4 has no count, or $1 says that the prediction
// cannot be trusted, the query reads pg_locks instead. There the reads are the predicate locks, which outlast a rollback to a savepoint. The virtual
// transaction ID distinguishes them from the predicate locks of the session's earlier transactions.
//
// Names come from PostgreSQL's caches, since the snapshot may be older than a table. A relation that cannot be named gets the empty name, which
// stands for all tables.
//
// Where the graph has missed a read of a table that is written, its count of scans shows that, and the query reads pg_locks too. $5 is the
// transaction's claim (Reports).
var access = plan.Declare("access", plan.Qualify(`
WITH lists AS MATERIALIZED (
	SELECT `+plan.Listed+` AND NOT EXISTS (SELECT FROM `+plan.Among(4)+`
			WHERE CASE WHEN NOT `+plan.Scanned+` THEN pg_catalog.pg_relation_is_publishable(r) AND pg_catalog.pg_relation_filenode(r) IS NOT NULL END)
		AND NOT EXISTS (SELECT FROM `+plan.Among(2)+` WHERE CASE WHEN r <> ALL ((SELECT $3::pg_catalog.oid[] || $4::pg_catalog.oid[])::pg_catalog.oid[])
			THEN `+plan.Searched+` END) AS suffice,
		pg_catalog.pg_stat_force_next_flush()
), locks AS MATERIALIZED (
	SELECT relation, mode, virtualtransaction FROM pg_catalog.pg_locks WHERE pid = pg_catalog.pg_backend_pid() AND NOT (SELECT suffice FROM lists)
), used AS (
	SELECT false AS read, r AS relation FROM `+plan.Among(2)+` WHERE (SELECT suffice FROM lists) AND `+plan.Changed+`
	UNION SELECT true, r FROM (SELECT r FROM `+plan.Among(3)+` UNION SELECT r FROM `+plan.Among(4)+`) x WHERE (SELECT suffice FROM lists) AND `+plan.Scanned+`
	UNION SELECT l.mode = 'SIReadLock', COALESCE((SELECT i.indrelid FROM pg_catalog.pg_index i WHERE i.indexrelid = l.relation), l.relation)
	FROM locks l
	WHERE l.relation IS NOT NULL AND l.mode = ANY ('{SIReadLock,RowExclusiveLock,AccessExclusiveLock}'::pg_catalog.text[])
		AND l.virtualtransaction = (SELECT virtualtransaction FROM locks WHERE mode <> 'SIReadLock' LIMIT 1)
), named AS (
	SELECT u.read, CASE WHEN o.type = 'table' AND o.object_names IS NOT NULL
		THEN pg_catalog.json_build_object('schema', o.object_names[1], 'name', o.object_names[2]) ELSE '{}' END AS name
	FROM used u, pg_catalog.pg_identify_object_as_address('pg_catalog.pg_class'::pg_catalog.regclass::pg_catalog.oid, u.relation, 0) o
	WHERE o.object_names IS NULL OR o.object_names[1] <> ALL ('{mtm,pg_catalog,pg_toast}'::pg_catalog.text[])
		AND (o.type = 'index' AND u.read OR pg_catalog.pg_relation_is_publishable(u.relation))
	UNION ALL SELECT true, pg_catalog.json_build_object('schema', '', 'name', claim) FROM (SELECT (SELECT $5::pg_catalog.text)) c (claim) WHERE claim <> ''
), footprint AS MATERIALIZED (
	SELECT pg_catalog.convert_to(pg_catalog.json_build_object('access', pg_catalog.json_build_object(
		'reads', pg_catalog.json_agg(name) FILTER (WHERE read), 'writes', pg_catalog.json_agg(name) FILTER (WHERE NOT read)
	))::pg_catalog.text, `+plan.TextEncoding+`) AS content FROM named
)
SELECT pg_catalog.concat('`+plan.AccessPrefix+`', pg_catalog.encode(content, 'hex'), ' ', (SELECT pg_catalog.string_agg(gid, ' ') FROM mtm.prepared)),
	pg_catalog.pg_logical_emit_message(true, '`+mtm.FootprintPrefix+`', pg_catalog.convert_to($token::pg_catalog.text || ' ', 'UTF8') || content)
FROM footprint WHERE pg_catalog.current_setting('transaction_isolation') = 'serializable'`)).Flagged(plan.Pinned)

var errUnseenIsolation = &mtm.Error{
	Code: mtm.CodeSerialization, Msg: "could not serialize access because the isolation level was set indirectly",
	Detail: "The gateway did not collect what the transaction read. It does for the session's later transactions.",
	Hint:   "The transaction might succeed if retried.",
}

// serializableWarning tells a client that SERIALIZABLE holds only within one node, because PostgreSQL's predicate locks are local to their node.
var serializableWarning = &mtm.Error{
	Code: "01000", Msg: "SERIALIZABLE is enforced within one node; between nodes, only changes to the same rows conflict",
	Detail: "Two transactions on different nodes that each read what the other changes can both commit (write skew).",
	Hint:   `Run "mtmctl cluster-locks on", or run such transactions on one node. Until then, FOR UPDATE helps only if the other one changes a locked row.`,
}

// Feature has one session's SERIALIZABLE transactions checked for read-write conflicts with those of other nodes, or warns the client if that check
// is off.
type Feature struct {
	plan.Passive
	Certifier api.Certifier
	// Oldest returns a logical time that precedes the snapshots of all open transactions on this node, or the current time if none is open. The clock
	// is the Certifier's, and advances whenever a serializable transaction's commit becomes visible on this node.
	Oldest func() uint64
	// Elsewhere reports whether other nodes have recently committed SERIALIZABLE transactions. Only then is a client warned that the level is not
	// enforced across nodes.
	Elsewhere func() bool
	// Likely is set once the session has asked for SERIALIZABLE, and so probably uses it. Only then do its commits list the tables read and written,
	// to check for conflicts with other nodes.
	Likely bool

	Own *own.Conn // on which no statement waits for a lock

	snapshot atomic.Pointer[snapshot]
	// lowerDefault is one more than plan.State.SetCount was when the session's default level was last seen not to be serializable, or else 0.
	lowerDefault int
	byDefault    bool // the last statement runs outside a block, at that default level
	alone        bool // it is the only one of its transaction

	since  atomic.Uint64
	warned bool
}

// Since returns a logical time, counted in commits, from before the open transaction took its snapshot. The snapshot may lack later commits of other
// nodes, so a SERIALIZABLE transaction is checked for conflicts with those.
func (f *Feature) Since() uint64 { return f.since.Load() }

// Statement implements plan.Feature. SET TRANSACTION SNAPSHOT may import the snapshot of any open transaction, so the importing transaction is then
// checked for serialization conflicts as if its snapshot were as old as the oldest open one.
func (f *Feature) Statement(p *plan.Plan) {
	if p.Has(statement.ImportsSnapshot) {
		p.Before = append(p.Before, plan.Step{Job: func(context.Context, plan.Conn) *mtm.Error {
			f.since.Store(min(f.Since(), f.Oldest()))
			return nil
		}})
	}
	f.planSnapshot(p)
}

// Observe implements plan.Feature.
func (f *Feature) Observe(e plan.Event) {
	if e.Kind == plan.NoSnapshot {
		f.since.Store(f.Certifier.Mark())
	}
	if e.Kind == plan.NoSnapshot {
		f.snapshot.Store(nil)
	}
	configures := false
	for _, st := range e.Stmts {
		if st.Kind == statement.Begin || st.Kind == statement.Session {
			names := strings.Contains(pgname.Fold(st.Text(e.Text)), serializable)
			if f.Likely = f.Likely || names; names && st.Kind == statement.Session {
				f.lowerDefault = 0
			}
		}
		configures = configures || slices.Contains(st.Body.Calls, "set_config")
	}
	f.Likely = f.Likely || configures && strings.Contains(pgname.Fold(e.Text), "transaction_isolation")
}

// Closing implements plan.Feature. It collects the tables that a serializable transaction read and wrote, to check for conflicts with other nodes.
// Deferred triggers read and write too, so they run first, and in a separate statement. The collecting query carries the secret token that
// authenticates the gateway's logical messages, which a trigger running inside it could read from PostgreSQL's error context.
func (f *Feature) Closing(c *plan.Closing) {
	if !c.State.Node.ClusterLocks {
		c.Prepared = f.warn
		return
	}
	if f.Likely {
		// The check for conflicts with other nodes needs the tables read and written. They come from pg_stat's scan and row counters where possible,
		// and otherwise from pg_locks. The counters are not used if DDL has committed since the transaction began: the transaction's snapshot of
		// pg_index may then lack an index, whose scans would be overlooked.
		r := c.Reach
		footprint := access.With(r.Condition(r.Counted() && !r.Defines && !c.State.Overtaken()),
			plan.OIDs(r.Relations(graph.Write)), plan.OIDs(r.Relations(graph.Scan)), plan.OIDs(r.Relations(graph.Query)), "")
		c.Before, c.After = append(c.Before, plan.Immediate), append(c.After, footprint)
		f.claim(c, &footprint.Params[len(footprint.Params)-1])
	}
	gid := c.GID
	c.Prepared = func(answer string) *mtm.Error {
		f.certify(gid, answer)
		return nil
	}
}

// warn returns a warning, once per session, that SERIALIZABLE is enforced only within each node. It does so only if this client and other nodes both
// commit at that level, since write skew between them would go undetected.
func (f *Feature) warn(level string) *mtm.Error {
	if level != "serializable" || f.warned || !f.Elsewhere() {
		return nil
	}
	f.warned = true
	return serializableWarning
}

// certify has the prepared transaction gid checked for serialization conflicts with other nodes, if it is serializable. answer is what PostgreSQL
// returned at commit: the isolation level, or the encoded list of the tables that the transaction read and wrote.
func (f *Feature) certify(gid mtm.GID, answer string) {
	if answer == "read committed" || answer == "repeatable read" || answer == "read uncommitted" {
		return
	}
	f.Likely = true
	rest, found := strings.CutPrefix(answer, plan.AccessPrefix)
	encoded, names, _ := strings.Cut(rest, " ")
	var footprint mtm.Footprint
	if !found || plan.Decode(encoded, &footprint) != nil || footprint.Access == nil {
		f.Certifier.Abort(gid, errUnseenIsolation)
		return
	}
	f.Certifier.Certify(gid, f.Since(), *footprint.Access, userGIDs(names))
}
