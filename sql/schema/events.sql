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

--- Lists this node's last 1,000 events, such as restarts, elections and operators' actions. A new event appears within a second. [`mtmctl
--- events`](commands.md#mtmctl-events) shows those of all nodes.
---
--- @seq The event's position in this node's history.
--- @event_time When it happened, by this node's clock.
--- @node The node that recorded it.
--- @kind `mtmd`, `status`, `generation`, `membership`, `link`, `postgres`, `referee`, `pause`, `warning`, `incident`, `repair`, `drain`,
---   `force_quorum` or `reinit`.
--- @severity `notice`, `warning` or `critical`.
--- @message A description.
CREATE OR REPLACE VIEW mtm.events AS SELECT * FROM mtm.list_events();
GRANT SELECT ON mtm.events TO public;
