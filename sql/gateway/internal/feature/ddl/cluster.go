package ddl

import (
	"context"
	"strings"

	"mtm"
	"mtm/sql/gateway/internal/plan"
)

// partitionsSQL answers with a CLUSTER for each partition of table $1 that has a part of index $2, as JSON in hex. It has no row unless both are
// partitioned. PostgreSQL passes over the partitions that the role does not own.
var partitionsSQL = plan.Qualify(`SELECT pg_catalog.encode(pg_catalog.convert_to(pg_catalog.to_json(ARRAY(
		SELECT pg_catalog.format('CLUSTER %s USING %I', x.indrelid::pg_catalog.regclass, i.relname) FROM pg_catalog.pg_partition_tree(top.oid) part
		JOIN pg_catalog.pg_index x ON x.indexrelid = part.relid::pg_catalog.oid JOIN pg_catalog.pg_class i ON i.oid = x.indexrelid
		WHERE part.isleaf AND i.relkind = 'i' AND pg_catalog.pg_has_role(i.relowner, 'USAGE')))::pg_catalog.text, 'UTF8'), 'hex')
	FROM pg_catalog.pg_index whole JOIN pg_catalog.pg_class top ON top.oid = whole.indexrelid
	WHERE whole.indrelid = pg_catalog.to_regclass($1)::pg_catalog.oid AND top.relname = (SELECT name FROM pg_catalog.unnest(pg_catalog.parse_ident($2)::pg_catalog.name[]) name)
		AND top.relkind = 'I' AND top.relpersistence <> 't' AND whole.indisvalid AND whole.indpred IS NULL AND pg_catalog.pg_has_role(top.relowner, 'USAGE')`)

// clusterPartitions plans CLUSTER ... USING of a partitioned table, which PostgreSQL runs in no transaction block. As there, each partition
// gets a transaction of its own.
func clusterPartitions(p *plan.Plan) {
	if p.ClusterIndex == "" || !p.Alone || p.Where != plan.Outside || p.State.ReadOnly.Current || p.State.Node.Refuses {
		return
	}
	text, table, index := p.Own(), p.Target, p.ClusterIndex
	p.Replace("CLUSTER", func(_ context.Context, c plan.Conn) *mtm.Error {
		answer, e := c.Ask(plan.Once(text).Flagged(plan.ParseOnly), plan.Once(partitionsSQL, table, index))
		if e != nil || answer == "" {
			return plan.ErrDeclined
		}
		var statements []string
		if e := plan.Decode(answer, &statements); e != nil {
			return e
		}
		for _, one := range statements {
			if e := clusterOne(c, one); e != nil {
				return e
			}
		}
		return nil
	})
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
