-- pg_hba.conf cannot name roles by their attributes. So the superusers and the roles with REPLICATION are kept members of role mtm_direct, if
-- that exists. The bootstrap superuser is left out: the rules name it.

-- Corrects the membership of the roles that this transaction has written, or of all. In a session of the gateway, the other nodes are told.
CREATE OR REPLACE FUNCTION mtm.align_direct(everyone boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    direct CONSTANT oid := to_regrole('mtm_direct');
    statements text;
BEGIN
    IF direct IS NULL OR NOT everyone AND mtm.rows_written('pg_authid') = 0 OR (mtm.state()).roles_noted THEN -- mtm.tell_roles will call again
        RETURN;
    END IF;
    everyone := everyone OR (SELECT mtm.is_own(xmin) FROM pg_authid WHERE oid = direct);
    SELECT string_agg(CASE WHEN m.member IS NULL THEN format('GRANT mtm_direct TO %I', r.rolname)
        ELSE format('REVOKE mtm_direct FROM %I GRANTED BY %I CASCADE', r.rolname, pg_get_userbyid(m.grantor)) END, '; ' ORDER BY r.oid) INTO statements
    FROM pg_authid r LEFT JOIN pg_auth_members m ON (m.roleid, m.member) = (direct, r.oid)
    WHERE CASE WHEN r.oid >= 16384 AND r.oid <> direct AND (r.rolsuper OR r.rolreplication) = (m.member IS NULL) THEN everyone OR mtm.is_own(r.xmin) END;
    IF statements IS NOT NULL THEN
        PERFORM mtm.note_roles();
        EXECUTE statements;
        PERFORM mtm.tell_roles(true);
    END IF;
END $$;
