-- Until a cluster exists there is no schema mtm, and the gateway carries out this call (sql/gateway/internal/feature/bootstrap.go).
--- Creates a cluster that replicates all databases, and returns when its nodes are online. The first argument names this node, and the second the others. Only a
--- superuser may call it, through the gateway of a node that belongs to no cluster yet.
---
--- Send the call as a statement by itself, with literal addresses. It fails with `25001` in a transaction block or a pipeline, with `0A000`
--- if it has bind parameters, and with `42710` if the node already belongs to a cluster.
CREATE OR REPLACE FUNCTION mtm.init_cluster(my_conninfo text, peers_conninfo text[]) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RAISE EXCEPTION 'this node belongs to a cluster already' USING ERRCODE = '42710', HINT = 'To add a node, use mtm.add_node().';
END $$;
