-- The ACLs that are no part of another definition: those of types, languages, foreign-data wrappers and servers, and of PostgreSQL's own routines
-- and relations. name is that of a difference of kind "privileges", target is as GRANT takes it, and initial is the ACL before any GRANT or REVOKE.
SELECT format('on %s %s', type, identity) AS name, word || ' ' || identity AS target, owner, coalesce(acl, initial) AS acl, initial
FROM (
    SELECT tableoid, oid, 'TYPE', 'T', typowner, typacl FROM pg_type
    UNION ALL SELECT tableoid, oid, 'LANGUAGE', 'l', lanowner, lanacl FROM pg_language WHERE lanpltrusted
    UNION ALL SELECT tableoid, oid, 'FOREIGN DATA WRAPPER', 'F', fdwowner, fdwacl FROM pg_foreign_data_wrapper
    UNION ALL SELECT tableoid, oid, 'FOREIGN SERVER', 'S', srvowner, srvacl FROM pg_foreign_server
    UNION ALL SELECT tableoid, oid, 'ROUTINE', 'f', proowner, proacl FROM pg_proc WHERE pronamespace = 'pg_catalog'::regnamespace
    UNION ALL SELECT tableoid, oid, 'TABLE', 'r', relowner, relacl FROM pg_class WHERE relnamespace = 'pg_catalog'::regnamespace AND relkind IN ('r', 'v')
) o (class, id, word, letter, owner, acl), pg_identify_object(class, id, 0),
    coalesce((SELECT initprivs FROM pg_init_privs WHERE (classoid, objoid, objsubid, privtype) = (class, id, 0, 'i')), acldefault(letter::"char", owner)) initial
WHERE (acl IS NOT NULL OR :unchanged) AND coalesce(schema, '') !~ '^(mtm$|pg_temp)'
