package executor

import (
	"fmt"

	"mtm/internal/mtm"
)

// missedRootsSQL finds a partitioned table that a publication sends under its own name, and of which the tables $1 are all logged partitions, but
// not all partitions. It returns that and the publication.
const missedRootsSQL = `WITH roots AS MATERIALIZED (
		SELECT DISTINCT a.relid FROM pg_catalog.unnest($1::pg_catalog.regclass[]) listed, pg_catalog.pg_partition_ancestors(listed) a (relid)
		WHERE EXISTS (SELECT FROM pg_catalog.pg_publication WHERE pubviaroot AND pubtruncate)
			AND (SELECT NOT pg_catalog.bool_or(pg_catalog.pg_relation_is_publishable(l.relid)) FROM pg_catalog.pg_partition_tree(a.relid) l
				WHERE l.isleaf AND l.relid <> ALL ($1::pg_catalog.regclass[])))
	SELECT pg_catalog.format('publication %I would miss the TRUNCATE of %s', pubname, relid) FROM roots, pg_catalog.pg_publication
	WHERE pubviaroot AND pubtruncate AND relid IN (SELECT t.relid FROM pg_catalog.pg_get_publication_tables(pubname) t WHERE roots.relid IS NOT NULL)
	LIMIT 1`

// refuseMissedTruncate returns an error if a feed on this node would not hear that these tables are truncated. With publish_via_partition_root it
// hears only of their parent, but a payload does not tell whether that was truncated if it also has unlogged or foreign partitions.
func (t *applyTxn) refuseMissedTruncate(tables []string) error {
	if t.fk == nil { // the transaction is committed
		return nil
	}
	missed, err := t.rows(missedRootsSQL, string(textArray(tables)))
	if err != nil || len(missed) == 0 {
		return err
	}
	return &mtm.Error{
		Code: mtm.CodeNotSupported, Msg: fmt.Sprintf("on node %d, %s", t.cfg.Node, missed[0]),
		Detail: "The table has an unlogged or foreign partition, and the publication uses publish_via_partition_root.",
		Hint:   "Use DELETE, detach that partition, or turn publish_via_partition_root off.",
	}
}
