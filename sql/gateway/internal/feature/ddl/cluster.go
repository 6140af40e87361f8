package ddl

import (
	"context"
	"fmt"
	"strings"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/plan"
)

// mayClusterSQL is the condition that the session's role may cluster the table with the OID %[1]s.
const mayClusterSQL = `CASE WHEN pg_catalog.current_setting('server_version_num')::pg_catalog.int4 OPERATOR(pg_catalog.>=) 170000 THEN pg_catalog.has_table_privilege(%[1]s, 'MAINTAIN')
	ELSE pg_catalog.pg_has_role((SELECT relowner FROM pg_catalog.pg_class WHERE oid = %[1]s), 'USAGE') END`

// partitionsSQL expands CLUSTER of the partitioned table $1 by its index $2 into one CLUSTER statement per leaf partition, each with whether the role
// may run it. The result is a partitioning, as JSON in hex. There is no row unless both table and index are partitioned.
var partitionsSQL = plan.Qualify(`SELECT pg_catalog.encode(pg_catalog.convert_to(pg_catalog.json_build_object(
		'usable', whole.indisvalid AND whole.indpred IS NULL, 'warns', pg_catalog.current_setting('server_version_num')::pg_catalog.int4 OPERATOR(pg_catalog.>=) 170000,
		'leaves', ARRAY(SELECT pg_catalog.json_build_object('sql', pg_catalog.format('CLUSTER %s USING %I', x.indrelid::pg_catalog.regclass, i.relname),
				'name', t.relname, 'allowed', ` + fmt.Sprintf(mayClusterSQL, "x.indrelid") + `)
			FROM pg_catalog.pg_partition_tree(top.oid) part JOIN pg_catalog.pg_index x ON x.indexrelid = part.relid::pg_catalog.oid
				JOIN pg_catalog.pg_class i ON i.oid = x.indexrelid JOIN pg_catalog.pg_class t ON t.oid = x.indrelid
			WHERE part.isleaf AND i.relkind = 'i'))::pg_catalog.text, ` + plan.TextEncoding + `), 'hex')
	FROM pg_catalog.pg_index whole JOIN pg_catalog.pg_class top ON top.oid = whole.indexrelid
	WHERE whole.indrelid = pg_catalog.to_regclass($1)::pg_catalog.oid AND top.relname = (SELECT name FROM pg_catalog.unnest(pg_catalog.parse_ident($2)::pg_catalog.name[]) name)
		AND top.relkind = 'I' AND top.relpersistence <> 't' AND ` + fmt.Sprintf(mayClusterSQL, "whole.indrelid"))

// partitioning describes a partitioned index and its leaf partitions, as partitionsSQL returns them.
type partitioning struct {
	Usable bool // PostgreSQL can cluster by the index
	Warns  bool // PostgreSQL warns of each partition that the role may not cluster; older versions skip it in silence
	Leaves []struct {
		SQL, Name string
		Allowed   bool
	}
}

// clusterPartitions plans CLUSTER or REPACK ... USING of a partitioned table, which PostgreSQL does not allow in a transaction block. As in PostgreSQL,
// each partition is clustered in a transaction of its own.
func clusterPartitions(p *plan.Plan) {
	if p.ClusterIndex == "" || !p.Alone || p.Where != plan.Outside || p.State.ReadOnly.Current || p.State.Node.Refuses {
		return
	}
	text, table, index := p.Own(), p.Target, p.ClusterIndex
	p.Replace(strings.ToUpper(p.Verb), func(_ context.Context, c plan.Conn) *mtm.Error {
		answer, e := c.Ask(plan.Once(text).Flagged(plan.ParseOnly), plan.Once(partitionsSQL, table, index))
		if e != nil || answer == "" {
			return plan.ErrDeclined
		}
		var whole partitioning
		if e := plan.Decode(answer, &whole); e != nil {
			return e
		}
		return whole.cluster(c, text)
	})
}

// cluster runs CLUSTER for each partition. text is the client's statement, by which PostgreSQL raises its own error for an unusable index.
func (whole partitioning) cluster(c plan.Conn, text string) *mtm.Error {
	if !whole.Usable {
		_, e := c.Ask(plan.Once(text).Flagged(plan.UsersCode))
		return e
	}
	for _, leaf := range whole.Leaves {
		if leaf.Allowed {
			if e := clusterOne(c, leaf.SQL); e != nil {
				return e
			}
		} else if whole.Warns {
			c.Warn(&mtm.Error{Code: "01000", Msg: `permission denied to cluster "` + leaf.Name + `", skipping it`})
		}
	}
	return nil
}

func clusterOne(c plan.Conn, text string) *mtm.Error {
	state := c.State()
	if state.Settings.Encoding != "UTF8" && strings.ContainsFunc(text, func(r rune) bool { return r >= 0x80 }) {
		return &mtm.Error{Code: mtm.CodeNotSupported, Msg: "the name of a partition is not ASCII", Hint: "Set client_encoding to UTF8, or cluster each partition by itself."}
	}
	e := c.Restart()
	if e == nil {
		_, e = c.Ask(state.BeginStep(), Begin(&state, text), plan.Once(text).Flagged(plan.UsersCode), End)
	}
	if e != nil {
		c.Rollback()
		return e
	}
	return c.Commit(plan.Request{})
}
