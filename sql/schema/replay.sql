-- What the other nodes are told of a DDL statement, which they replay.

-- The gateway's word on the statement that comes (mtm.ddl) or has ended (mtm.ddlend). Anybody may call this: capture heeds the row only
-- if the token is the gateway's. A read-only transaction is left to refuse the statement itself.
CREATE OR REPLACE FUNCTION mtm.announce(token text, prefix text, content text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF current_setting('transaction_read_only') = 'off' THEN
        IF prefix = 'mtm.ddl' THEN
            PERFORM mtm.on_ddl_begin();
        ELSE
            PERFORM mtm.on_ddl_end();
        END IF;
        PERFORM mtm.say('mtm.gateway', prefix || ' ' || token || ' ' || content);
    END IF;
END $$;

-- How many DDL statements of a text of several have begun at this place in the call stack, the running one included; capture tells
-- from that which one runs. An error takes the count back together with the statements.
CREATE OR REPLACE FUNCTION mtm.count_ddl(sent text, stack text) RETURNS int
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    counts jsonb;
    place text;
    n int;
BEGIN
    IF sent !~ E';\\s*\\S' THEN
        RETURN 0;
    END IF;
    counts := coalesce(nullif(current_setting('mtm.ddl_counts', true), ''), '{}');
    place := left(encode(sha256(convert_to(sent || stack, getdatabaseencoding())), 'base64'), 16);
    n := coalesce((counts ->> place)::int, 0) + 1;
    PERFORM set_config('mtm.ddl_counts', (counts || jsonb_build_object(place, n))::text, true);
    RETURN n;
END $$;

REVOKE ALL ON FUNCTION mtm.count_ddl FROM public;
