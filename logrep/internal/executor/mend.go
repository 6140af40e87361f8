package executor

import (
	"errors"
	"maps"
	"slices"

	"mtm/internal/mtm"
	"mtm/logrep/nodestate"
	"mtm/logrep/pgoutput"
)

// MarkOwnWrite is a statement that marks the open transaction as mtm's own. Otherwise mtm would find an unreplicated write in the WAL, and alert the
// operator that the nodes may differ.
const MarkOwnWrite = sayRecovered

// Mend repairs a table in the open transaction: it deletes the rows at ctids, and then inserts rows, which are bodies of Insert messages. No trigger
// or rule fires, no foreign key is checked, and user code runs with its owner's rights. Generated columns that are listed in table get their values
// from rows. After an error the caller must call MendAgain, which rolls back and reports whether a retry may succeed.
func (s *Session) Mend(table pgoutput.Relation, ctids []string, rows [][]byte) error {
	t := s.newTxn(&Job{GID: mtm.GID{Origin: s.cfg.Node}}, newGather(gatherRuns))
	if err := t.mend(table, ctids, rows); err != nil {
		return err
	}
	s.sync()
	if err := s.Flush(); err != nil {
		return err
	}
	return s.ready()
}

func (t *applyTxn) mend(table pgoutput.Relation, ctids []string, rows [][]byte) error {
	// A dropped object's OID in a copied regclass value gets its top bit set, so that it names nothing here. stored spares key columns, by which
	// replicated changes find rows, unless the identity is FULL. Claim that it is, because a repair must rewrite them too.
	table.Identity = 'f'
	rel, id, err := t.relation(pgoutput.Append(nil, table, false, 0)[1:])
	if err != nil {
		return err
	}
	t.rels[id] = rel
	if err := t.learnFacts(rel); err != nil {
		return err
	}
	if len(ctids) > 0 {
		remove := t.statement("DELETE FROM ONLY " + t.through(rel, toChange).name + " WHERE ctid OPERATOR(pg_catalog.=) ANY ($1::pg_catalog.tid[])")
		if err := t.sendRow(remove, [][]byte{textArray(ctids)}, sentStmt{rel: rel}); err != nil {
			return err
		}
	}
	var generated []string
	for _, c := range table.Columns {
		if slices.Contains(rel.facts.Generated, c.Name) {
			generated = append(generated, c.Name)
		}
	}
	rel.leaveOut(nil)
	// Dropped objects' OIDs in regclass values normally get their top bit set. Leave those within composite values alone: tables are compared between
	// nodes by the exact text of such values, so the repaired rows would still differ.
	rel.aliases = maps.Clone(rel.aliases)
	maps.DeleteFunc(rel.aliases, func(_ string, paths []nodestate.TypePath) bool {
		return paths[0].HasField()
	})
	err = t.overriding(rel, generated, func() error {
		for _, row := range rows {
			if err := t.insert(row); err != nil {
				return err
			}
		}
		return t.endHeld()
	})
	if err != nil {
		return err
	}
	t.dropViews()
	return t.drain()
}

// CommitMended commits the transaction in which Mend has repaired a table's rows, after running its deferred constraint checks.
func (s *Session) CommitMended() error {
	s.checkDeferred()
	s.sendOnce("COMMIT", sentStmt{})
	s.sync()
	if err := s.Flush(); err != nil {
		return err
	}
	if err := s.answers(); err != nil {
		return err
	}
	s.settled()
	return s.ready()
}

// MendAgain rolls back a repair transaction that failed with cause. It reports whether the session has found a workaround, so that a
// retry may succeed.
func (s *Session) MendAgain(cause error) (bool, error) {
	if err := errors.Join(s.Rollback(), s.Cleanse()); err != nil {
		return false, err
	}
	st, ok := errors.AsType[*stmtError](cause)
	return ok && (s.tampered(st) || s.lapsed(st) || st.rel != nil && s.learnFrom(st) || s.waive(st, nodestate.ChecksImmutable)), nil
}
