-- Until a cluster exists there is no schema mtm, and the gateway carries out this call (sql/gateway/internal/feature/bootstrap).
CREATE OR REPLACE FUNCTION mtm.init_cluster(my_conninfo text, peers_conninfo text[]) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RAISE EXCEPTION 'this node belongs to a cluster already' USING ERRCODE = '42710', HINT = 'To add a node, use mtm.add_node().';
END $$;
