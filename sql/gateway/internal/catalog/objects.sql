-- The edges of the objects with the OIDs $1. Each catalog is read by index, so the cost depends on these objects alone.
-- OFFSET 0 keeps the other conditions from the planner, which would choose another index by them.
-- $2 has the OIDs of those of PostgreSQL's functions that have effects. $3 asks for the edges of OID 0 too.
--
-- A row is the OID of the object that has the edge, and the kind and OID of each end. The kinds are the letters of graph.Kind, and:
--   l  the rule of the relation has a locking clause
--   D  the relation has a trigger of the user's that can be deferred
--   V  the table has a virtual generated column, and REPLICA IDENTITY FULL
-- OID 0 has the casts, the event triggers and the functions of operator classes that are not compiled, which are few. The functions 1, 2, 5 and 7 are those of graph.Given.
WITH stored (class, id, kind, owner, tree) AS ( -- a part, such as a rule, runs for its owner
    SELECT tableoid, oid, CASE WHEN ev_type = '1' AND (SELECT relkind FROM pg_class WHERE oid = ev_class) <> 'm' THEN 'u' ELSE 'w' END, ev_class,
        replace(concat(ev_action, ev_qual), '{NOTIFY', ':funcid 3036 ') FROM pg_rewrite WHERE ev_class = ANY ($1) -- 3036 is pg_notify
    UNION ALL SELECT tableoid, oid, CASE WHEN polcmd IN ('a', 'd') THEN 'w' ELSE 'u' END, polrelid, concat(polqual, polwithcheck) FROM pg_policy WHERE polrelid = ANY ($1)
    UNION ALL SELECT tableoid, oid, 'w', adrelid, adbin::text FROM pg_attrdef WHERE adrelid = ANY ($1)
    UNION ALL SELECT tableoid, oid, 'w', conrelid, conbin::text FROM pg_constraint WHERE conrelid = ANY ($1) AND contype = 'c'
    UNION ALL SELECT tableoid, oid, 't', contypid, conbin::text FROM pg_constraint WHERE contypid = ANY ($1) AND contype = 'c'
    UNION ALL SELECT tableoid, oid, 'w', tgrelid, tgqual::text FROM pg_trigger WHERE tgrelid = ANY ($1) AND NOT tgisinternal AND tgenabled <> 'D'
    UNION ALL SELECT 'pg_class'::regclass::oid, indexrelid, 'w', indrelid, NULL FROM pg_index WHERE indrelid = ANY ($1) AND (indexprs IS NOT NULL OR indpred IS NOT NULL)
    UNION ALL SELECT 'pg_class'::regclass::oid, partrelid, 'w', partrelid, NULL FROM pg_partitioned_table WHERE partrelid = ANY ($1) AND partexprs IS NOT NULL
    UNION ALL SELECT tableoid, oid, 'f', oid, concat(prosqlbody, proargdefaults) FROM pg_proc WHERE oid = ANY ($1)
    UNION ALL SELECT tableoid, oid, 't', oid, typdefaultbin::text FROM pg_type WHERE oid = ANY ($1)
    UNION ALL SELECT tableoid, oid, 'e', 0::oid, NULL FROM pg_event_trigger WHERE oid > 0 AND $3 AND evtenabled <> 'D' AND evtname !~ '^[!~]mtm_'
), part AS ( -- 1574 is nextval. pg_depend has the sequence of a call with a constant
    SELECT class, id, kind, owner, regexp_replace(tree COLLATE "C", ':funcid 1574 (?=[^{]*[{]CONST :consttype 2205 )',
        CASE class WHEN 'pg_attrdef'::regclass THEN '' ELSE ':funcid 1 ' END, 'g') AS tree FROM stored
), implied (owner, type, function, unnamed) AS (
    SELECT 0::oid, castsource, castfunc, true FROM pg_cast WHERE oid >= 16384 AND $3
    UNION ALL SELECT 0::oid, amproclefttype, amproc::oid, true FROM pg_amproc WHERE oid >= 16384 AND $3 AND (SELECT prolang NOT IN (12, 13) FROM pg_proc WHERE oid = amproc)
    UNION ALL SELECT oid, greatest(oprleft, oprright), oprcode::oid, oprname = ANY ('{+,-,*,/,%,^,<,>,=,<=,>=,<>,~,!~,~~,!~~,~~*,!~~*}') FROM pg_operator WHERE oid = ANY ($1)
), edge (owner, kind, id, used_kind, used) AS (
    -- pg_depend omits PostgreSQL's own functions.
    SELECT owner, kind, owner, 'f', m[1]::oid FROM part, regexp_matches(tree, ':funcid ([0-9]+)', 'g') m WHERE m[1]::oid = ANY ($2::oid[])
    UNION SELECT owner, e.kind, owner, e.used_kind, refobjid FROM part p,
        LATERAL (SELECT refclassid, refobjid, refclassid = 'pg_class'::regclass AS relation FROM pg_depend WHERE (classid, objid) = (class, id) OFFSET 0) d,
        LATERAL (SELECT class = 'pg_attrdef'::regclass, class = 'pg_rewrite'::regclass OR kind = 'f' AND tree ~ ':resultRelation [1-9]') c (defaults, writes),
        LATERAL (VALUES (kind, CASE refclassid WHEN 'pg_proc'::regclass THEN 'f' WHEN 'pg_type'::regclass THEN 't' WHEN 'pg_operator'::regclass THEN 'o' END),
            (CASE WHEN defaults THEN 'd' ELSE kind END, CASE WHEN relation THEN 'u' END), (kind, CASE WHEN relation AND NOT defaults THEN 'q' END),
            (translate(kind, 'u', 'w'), CASE WHEN relation AND writes THEN 'd' END), (translate(kind, 'u', 'w'), CASE WHEN relation AND writes THEN 'c' END)) e (kind, used_kind)
        WHERE refobjid >= 16384 AND e.used_kind IS NOT NULL AND (NOT relation OR refobjid <> owner OR class = 'pg_rewrite'::regclass AND p.kind = 'w'
            OR class = 'pg_policy'::regclass AND strpos(tree, '{SUBLINK') > 0) -- each part depends on its own table, but only these may read it
    UNION SELECT owner, e.* FROM part p, LATERAL (VALUES (kind, owner, 'f', 5::oid), ('l', 0, 'u', owner)) e (kind, id, used_kind, used)
        WHERE strpos(tree, '{ROWMARKCLAUSE') > 0 AND (e.kind <> 'l' OR class = 'pg_rewrite'::regclass)
    UNION SELECT tgrelid, 'D', 0, 'u', tgrelid FROM pg_trigger WHERE tgrelid = ANY ($1) AND tgdeferrable AND NOT tgisinternal
    UNION SELECT oid, 'V', 0, 'u', oid FROM pg_class c WHERE oid = ANY ($1) AND relreplident = 'f'
        AND EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attgenerated = 'v' OFFSET 0)
    -- The types of columns.
    UNION SELECT c.oid, kind, id, 't', refobjid FROM pg_class c,
        LATERAL (SELECT refclassid, refobjid FROM pg_depend WHERE (classid, objid) = (c.tableoid, c.oid) OFFSET 0) d,
        LATERAL (VALUES ('u', c.oid), ('t', reltype), ('t', (SELECT typarray FROM pg_type WHERE oid = reltype))) e (kind, id)
        WHERE c.oid = ANY ($1) AND id <> 0 AND refclassid = 'pg_type'::regclass AND refobjid >= 16384
    -- The sequences of identity columns. From PostgreSQL 17 on, a partition uses those of its root.
    UNION SELECT c.oid, 'd', c.oid, 'u', objid FROM pg_class c,
        unnest(ARRAY[c.oid, CASE WHEN relispartition THEN pg_partition_root(c.oid)::oid END]) holder,
        LATERAL (SELECT objid FROM pg_attribute, LATERAL (SELECT classid, objid, deptype FROM pg_depend WHERE (refclassid, refobjid, refobjsubid) = (c.tableoid, holder, attnum::int)
            OFFSET 0) d WHERE attrelid = holder AND attidentity <> '' AND classid = c.tableoid AND deptype = 'i' OFFSET 0) s WHERE c.oid = ANY ($1)
    UNION SELECT owner, kind, id, 'f', function FROM implied, LATERAL (SELECT typrelid FROM pg_type WHERE oid = type OFFSET 0) t,
        LATERAL (VALUES ('t', type), ('u', typrelid), ('*', 0)) e (kind, id) WHERE function <> 0 AND (id >= 16384 OR kind = '*' AND unnamed AND type < 16384)
    UNION SELECT oid, 'o', oid, 'f', oprcode::oid FROM pg_operator WHERE oid = ANY ($1) AND oprcode::oid <> 0
    UNION SELECT aggfnoid::oid, 'f', aggfnoid::oid, 'f', f::oid FROM pg_aggregate,
        unnest(ARRAY[aggtransfn, aggfinalfn, aggcombinefn, aggmtransfn, aggminvtransfn, aggmfinalfn]) f WHERE aggfnoid::oid = ANY ($1) AND f::oid <> 0
    UNION SELECT inhrelid, 'h', inhparent, 'u', inhrelid FROM pg_inherits WHERE inhrelid = ANY ($1)
    -- A foreign key reads both tables, and its actions write to its own.
    UNION SELECT conrelid, e.* FROM pg_constraint, LATERAL (VALUES ('w', conrelid, 's', confrelid), ('c', confrelid, 's', conrelid), ('c', confrelid, 's', confrelid),
        ('c', confrelid, CASE WHEN confupdtype NOT IN ('a', 'r') OR confdeltype NOT IN ('a', 'r') THEN 'c' END, conrelid),
        ('c', confrelid, CASE WHEN 'd' IN (confupdtype, confdeltype) THEN 'd' END, conrelid)) e (kind, id, used_kind, used)
        WHERE conrelid = ANY ($1) AND contype = 'f' AND used_kind IS NOT NULL
    UNION SELECT ftrelid, 'u', ftrelid, 'f', 2::oid FROM pg_foreign_table WHERE ftrelid = ANY ($1)
)
SELECT owner, kind::"char", id, used_kind::"char", used FROM edge ORDER BY 1, 2, 3, 4, 5
