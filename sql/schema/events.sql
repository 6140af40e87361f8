-- mtm.events: this node's history. mtmd keeps it in its data_dir, and copies it here within a second. Being unlogged, the copy is empty
-- after a crash of PostgreSQL, until mtmd connects again.
CREATE UNLOGGED TABLE IF NOT EXISTS mtm.event_state (
    seq int8 PRIMARY KEY,
    event_time timestamptz NOT NULL,
    node int NOT NULL,
    kind text NOT NULL,
    severity text NOT NULL,
    message text NOT NULL
);
REVOKE ALL ON mtm.event_state FROM public;

CREATE OR REPLACE FUNCTION mtm.list_events(OUT seq int8, OUT event_time timestamptz, OUT node int, OUT kind text, OUT severity text,
    OUT message text) RETURNS SETOF record
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF NOT pg_is_in_recovery() THEN -- a standby cannot read an unlogged table
        RETURN QUERY SELECT e.seq, e.event_time, e.node, e.kind, e.severity, e.message FROM mtm.event_state e ORDER BY e.seq;
    END IF;
END $$;

CREATE OR REPLACE VIEW mtm.events AS SELECT * FROM mtm.list_events();
GRANT SELECT ON mtm.events TO public;
