-- Parks this node wherever release 0.7.0 has left it the owner of a head. There, a START other than the user's is beyond what other
-- nodes have committed.
DO $$
DECLARE
    s mtm.sequences;
BEGIN
    FOR s IN SELECT m.* FROM mtm.sequences m JOIN pg_sequence ON seqrelid = seqid WHERE mtm.owns_head(m) AND (set_min, set_max) = (user_min, user_max) LOOP
        PERFORM mtm.leave_head(s.seqid), mtm.pass_head(s.seqid), mtm.advance(s.seqid, s.set_start);
    END LOOP;
END $$;

-- Takes back what default privileges have granted on mtm's objects (defaults.go), if it allows more than reading. The scripts grant the
-- exceptions, and revoke the functions from public.
DO $$
DECLARE
    one text;
BEGIN
    FOR one IN
        SELECT format('REVOKE %s ON %s FROM %s CASCADE', a.privilege_type, o.name, CASE a.grantee WHEN 0 THEN 'public' ELSE a.grantee::regrole::text END)
        FROM (SELECT * FROM mtm.schema_members() WHERE key = ANY (mtm.own_objects())) m, LATERAL (
            SELECT 'r', 'TABLE ' || oid::regclass, relacl FROM pg_class WHERE (tableoid, oid) = (m.classid, m.objid) AND relkind <> 'S'
            UNION ALL SELECT 'f', 'ROUTINE ' || oid::regprocedure, proacl FROM pg_proc WHERE (tableoid, oid) = (m.classid, m.objid)
            UNION ALL SELECT 'n', 'SCHEMA mtm', nspacl FROM pg_namespace WHERE nspname = 'mtm' AND m.objid = 'mtm.version'::regclass
        ) o (kind, name, acl), aclexplode(o.acl) a
        WHERE a.grantee <> a.grantor AND a.privilege_type NOT IN ('SELECT', 'USAGE') AND (o.kind <> 'f' OR a.grantee NOT IN (0, 'mtm_admin'::regrole))
            AND (a.grantee, a.privilege_type, o.name) NOT IN ((0, 'INSERT', 'TABLE mtm.setvals'), (0, 'INSERT', 'TABLE mtm.local_tables'))
            AND EXISTS (SELECT FROM pg_default_acl d, aclexplode(d.defaclacl) g
                WHERE (d.defaclrole, d.defaclobjtype::text, g.grantee, g.privilege_type) = (a.grantor, o.kind, a.grantee, a.privilege_type) AND d.defaclnamespace <= 1)
    LOOP
        EXECUTE one;
    END LOOP;
END $$;
