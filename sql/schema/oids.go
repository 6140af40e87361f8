package schema

import (
	"context"
	_ "embed"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
)

//go:embed oids.sql
var oidsSQL string

// OIDDependentFix is the advice that goes with what OIDDependent finds.
const OIDDependentFix = "Move the rows to a table that is partitioned by LIST, or use a text column that has the label or name. Then drop the old definition."

// allDefinitions is the argument of mtm.oid_dependent that leaves out nothing.
const allDefinitions = `SELECT ARRAY(SELECT partrelid FROM pg_partitioned_table UNION SELECT oid FROM pg_attrdef
	UNION SELECT oid FROM pg_constraint WHERE contype = 'c' UNION SELECT indexrelid FROM pg_index WHERE num_nonnulls(indexprs, indpred) > 0)::text`

// OIDDependent names the definitions whose meaning depends on OIDs, and so differs between nodes, as "partition key of table public.stock";
// at most 1,000. It needs neither schema mtm nor privileges. The session's search_path must be pg_catalog.
func OIDDependent(ctx context.Context, conn *pgx.Conn) (definitions []string, err error) {
	_, query, _ := strings.Cut(oidsSQL, "RETURN QUERY")
	query, _, _ = strings.Cut(query, ";\nEND")
	// Who wrote a row does not matter here, and advise would take a query of xmin for an application's.
	query = strings.NewReplacer("xmin", "tableoid", "cmin", "tableoid").Replace(query)
	var ids string
	if err = conn.QueryRow(ctx, allDefinitions).Scan(&ids); err == nil {
		// Since the query names mtm, a gateway does not filter its catalogs.
		err = conn.QueryRow(ctx, "SELECT ARRAY(SELECT DISTINCT mtm.name FROM ("+query+") mtm (name) WHERE name IS NOT NULL ORDER BY 1 LIMIT $2)", ids, listLimit).Scan(&definitions)
	}
	if err != nil {
		return nil, fmt.Errorf("list the definitions that depend on OIDs: %w", err)
	}
	return definitions, nil
}
