-- How far the journal of this node's mtmd has been, on its disk, at least: one row. An older copy of it is known by that.
CREATE TABLE IF NOT EXISTS mtm.journal (
    only_row boolean PRIMARY KEY DEFAULT true CHECK (only_row),
    id text NOT NULL,
    life bigint NOT NULL,           -- which start of mtmd with it
    record bigint NOT NULL
);
REVOKE ALL ON mtm.journal FROM public;

-- The latest periods in which this node was online, and so had every acknowledged commit. A restored server has them as they were at its
-- recovery target. See online.go.
CREATE TABLE IF NOT EXISTS mtm.online (
    period bigint PRIMARY KEY,
    began timestamptz NOT NULL,
    confirmed timestamptz NOT NULL, -- the last time at which the node is known to have been online
    lasts interval,                 -- for so long after that, unless it is confirmed again; NULL: it is not confirmed regularly
    witness oid                     -- a temporary function of mtmd's session; NULL: the period has ended
);
REVOKE ALL ON mtm.online FROM public;
