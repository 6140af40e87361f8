-- How far the journal of this node's mtmd has been, on its disk, at least: one row. An older copy of it is known by that.
CREATE TABLE IF NOT EXISTS mtm.journal (
    only_row boolean PRIMARY KEY DEFAULT true CHECK (only_row),
    id text NOT NULL,
    life bigint NOT NULL,           -- which start of mtmd with it
    record bigint NOT NULL
);
REVOKE ALL ON mtm.journal FROM public;
