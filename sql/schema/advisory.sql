-- Advisory locks that hold on all nodes. The gateway redirects a client's calls of PostgreSQL's advisory lock functions to those of the same
-- names here. They run with the caller's privileges. Package gateway's advisory.go is the other side.
--
-- They talk to the gateway by messages of SQLSTATE MTM02, which it keeps from the client. INFO is sent whatever client_min_messages says.
--
--   acquire TICKET KEY1 KEY2 SHARED XACT TRY   asks for the cluster's lock. KEY2 is "-" for a bigint key
--   waiting                                    each second; the write fails if the gateway is gone, which ends the backend
--   taken                                      the answer was read; if it was "granted", the local lock is held
--   changed                                    the answer was read, if any, and a lock may no longer be held
--
-- The gateway answers by holding an advisory lock in a session of its own: TICKET for "granted", TICKET + 1 for "busy". It reports an error
-- by cancelling the statement. While it holds TICKET # 2, its cancel request only ends a sleep that a change of the clock has prolonged.

-- Takes the local lock: key1 alone, or two integers.
CREATE OR REPLACE FUNCTION mtm.advisory_local(key1 int8, key2 int4, shared boolean, xact boolean, try boolean) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    result text;
BEGIN
    EXECUTE format('SELECT pg_%sadvisory_%slock%s(%s)', CASE WHEN try THEN 'try_' END, CASE WHEN xact THEN 'xact_' END, CASE WHEN shared THEN '_shared' END,
        CASE WHEN key2 IS NULL THEN '$1' ELSE '$1::int4, $2' END) INTO result USING key1, key2;
    RETURN result <> 'false';
END $$;

-- Whether the transaction of a process is mtm's own, and has said so by a lock that no client's statement takes, and only a superuser can.
CREATE OR REPLACE FUNCTION mtm.works_for_mtm(process int) RETURNS boolean LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM pg_locks WHERE pid = process AND relation = to_regclass('mtm.said') AND mode = 'RowShareLock' AND granted)
$$;

-- Waits for the local lock, and does not keep it. A session-level lock would stay if the statement is cancelled just as it is granted.
CREATE OR REPLACE FUNCTION mtm.advisory_pass(key1 int8, key2 int4, shared boolean) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM mtm.advisory_local(key1, key2, shared, true, false);
    RAISE SQLSTATE 'MTM02'; -- only a rollback releases a transaction-level lock
EXCEPTION WHEN SQLSTATE 'MTM02' THEN
    NULL;
END $$;

-- Waits in PostgreSQL's queue while another client of this node holds the lock exclusively, and does not keep it: the applier of the
-- cluster's holder needs it. Queueing behind a shared holder, an applier or a prepared transaction would block the next applier.
CREATE OR REPLACE FUNCTION mtm.advisory_queue(key1 int8, key2 int4, shared boolean) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF EXISTS (SELECT FROM pg_locks l
        WHERE locktype = 'advisory' AND mode = 'ExclusiveLock' AND granted AND l.pid <> pg_backend_pid()
            AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
            AND objsubid = CASE WHEN key2 IS NULL THEN 1 ELSE 2 END
            AND classid::int8 = CASE WHEN key2 IS NULL THEN key1 >> 32 ELSE key1 END & 4294967295
            AND objid::int8 = coalesce(key2, key1) & 4294967295
            AND NOT EXISTS (SELECT FROM pg_stat_get_activity(l.pid) a JOIN pg_roles r ON r.oid = a.usesysid WHERE r.rolsuper AND a.application_name = 'mtm_apply'))
    THEN
        PERFORM mtm.advisory_pass(key1, key2, shared);
    END IF;
END $$;

-- Takes the cluster's lock, then the local one.
CREATE OR REPLACE FUNCTION mtm.advisory_acquire(key1 int8, key2 int4, shared boolean, xact boolean, try boolean) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    polled timestamptz := clock_timestamp();
    waited interval := '0'; -- the clock may be set back, so this sums up its steps
    told interval := '0';
    ticket int8;
    granted boolean;
BEGIN
    IF current_setting('mtm.gateway', true) IS DISTINCT FROM 'on' THEN
        RETURN mtm.advisory_local(key1, key2, shared, xact, try);
    END IF;
    ticket := hashtextextended(gen_random_uuid()::text, 0) & ~1::int8; -- random() would disturb the client's setseed()
    PERFORM mtm.tell_gateway('MTM02', concat_ws(' ', 'acquire', ticket, key1, coalesce(key2::text, '-'), shared, xact, try));
    LOOP
        BEGIN
            PERFORM pg_sleep(least(greatest(extract(epoch FROM waited) / 10, 0.0005), 0.05));
        EXCEPTION WHEN query_canceled THEN
            IF pg_try_advisory_lock_shared(ticket # 2) AND pg_advisory_unlock_shared(ticket # 2) THEN
                RAISE;
            END IF;
        END;
        waited := waited + greatest(clock_timestamp() - polled, '0');
        polled := clock_timestamp();
        granted := CASE
            WHEN NOT (pg_try_advisory_lock_shared(ticket) AND pg_advisory_unlock_shared(ticket)) THEN true
            WHEN NOT try THEN NULL
            WHEN NOT (pg_try_advisory_lock_shared(ticket + 1) AND pg_advisory_unlock_shared(ticket + 1)) THEN false END;
        EXIT WHEN granted IS NOT NULL;
        IF waited > told + interval '1 s' THEN
            told := waited;
            PERFORM mtm.tell_gateway('MTM02', 'waiting');
        END IF;
        CONTINUE WHEN try;
        IF waited >= nullif(current_setting('lock_timeout'), '0')::interval THEN
            RAISE EXCEPTION 'canceling statement due to lock timeout' USING ERRCODE = 'lock_not_available';
        END IF;
        CONTINUE WHEN waited < interval '100 ms'; -- most answers come sooner, and to queue reads pg_locks
        PERFORM mtm.advisory_queue(key1, key2, shared);
    END LOOP;
    IF granted THEN
        IF mtm.advisory_local(key1, key2, shared, xact, try) THEN
            PERFORM mtm.tell_gateway('MTM02', 'taken');
            RETURN true;
        END IF;
    END IF;
    PERFORM mtm.tell_gateway('MTM02', CASE WHEN granted THEN 'changed' ELSE 'taken' END);
    RETURN false;
END $$;

-- Tells the gateway of an unlock, and passes its result on.
CREATE OR REPLACE FUNCTION mtm.advisory_released(released boolean) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF released AND current_setting('mtm.gateway', true) = 'on' THEN
        PERFORM mtm.tell_gateway('MTM02', 'changed');
    END IF;
    RETURN released;
END $$;

CREATE OR REPLACE FUNCTION mtm.pg_advisory_unlock_all() RETURNS void LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    PERFORM mtm.advisory_released(pg_catalog.pg_advisory_unlock_all() IS NOT NULL);
END $$;

-- The other twenty have the signatures of PostgreSQL's. They name everything with its schema, and so need no search_path.
DO $$
DECLARE
    f record;
BEGIN
    FOR f IN SELECT proname::text AS name, pronargs = 1 AS one_key, prorettype = 'void'::regtype AS is_void FROM pg_proc
        WHERE pronamespace = 'pg_catalog'::regnamespace AND pronargs > 0 AND proname ~ '^pg_(try_)?advisory_(xact_)?(un)?lock(_shared)?$'
    LOOP
        EXECUTE format('CREATE OR REPLACE FUNCTION mtm.%I(%s) RETURNS %s LANGUAGE plpgsql VOLATILE STRICT AS %L',
            f.name, CASE WHEN f.one_key THEN 'int8' ELSE 'int4, int4' END, CASE WHEN f.is_void THEN 'void' ELSE 'boolean' END,
            format('BEGIN %s %s; END', CASE WHEN f.is_void THEN 'PERFORM' ELSE 'RETURN' END, CASE
                WHEN f.name ~ 'unlock' THEN format('mtm.advisory_released(pg_catalog.%I(%s))', f.name, CASE WHEN f.one_key THEN '$1' ELSE '$1, $2' END)
                ELSE format('mtm.advisory_acquire($1, %s, %s, %s, %s)', CASE WHEN f.one_key THEN 'NULL' ELSE '$2' END,
                    (f.name ~ 'shared')::text, (f.name ~ 'xact')::text, (f.name ~ 'try')::text) END));
    END LOOP;
END $$;

-- Returns how often the session holds each of its advisory locks at session level, by "classid objid objsubid mode". It first sets the counts
-- that wanted names, but takes no lock that the session has released. The gateway so undoes a statement's locks, as no rollback does.
--
-- PostgreSQL shows no count, so each lock is released until that fails, and is taken again. A transaction-level lock keeps others out meanwhile.
-- The owner's rights keep the warnings out of the log, and serve a role that may lock only through a SECURITY DEFINER function.
CREATE OR REPLACE FUNCTION mtm.advisory_counts(wanted jsonb) RETURNS jsonb
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET client_min_messages = error SET log_min_messages = error AS $$
DECLARE
    name text;
    key1 int8;
    key2 int4;
    shared boolean;
    goal int;
    released int;
    before int;
    counted int;
    taken int;
    canceled text;
    names text[] := '{}';
    counts int[] := '{}';
BEGIN
    FOR name, key1, key2, shared IN SELECT concat_ws(' ', classid, objid, objsubid, mode),
            CASE objsubid WHEN 1 THEN classid::int8 << 32 | objid::int8 ELSE classid::int4 END, CASE objsubid WHEN 2 THEN objid::int4 END, mode = 'ShareLock'
        FROM pg_locks WHERE locktype = 'advisory' AND granted AND pid = pg_backend_pid()
    LOOP
        goal := wanted ->> name; released := 0; counted := NULL; taken := 0;
        BEGIN
            PERFORM mtm.advisory_local(key1, key2, shared, true, false);
            LOOP -- a cancel must not leave the lock released, so the block goes on where it was interrupted
                BEGIN
                    WHILE counted IS NULL LOOP
                        before := released;
                        released := released + CASE
                            WHEN key2 IS NULL THEN CASE WHEN shared THEN pg_advisory_unlock_shared(key1) ELSE pg_advisory_unlock(key1) END
                            WHEN shared THEN pg_advisory_unlock_shared(key1::int4, key2) ELSE pg_advisory_unlock(key1::int4, key2) END::int;
                        counted := CASE WHEN released = before THEN released END;
                    END LOOP;
                    WHILE counted > 0 AND taken < coalesce(goal, counted) LOOP
                        taken := taken + CASE
                            WHEN key2 IS NULL THEN CASE WHEN shared THEN pg_try_advisory_lock_shared(key1) ELSE pg_try_advisory_lock(key1) END
                            WHEN shared THEN pg_try_advisory_lock_shared(key1::int4, key2) ELSE pg_try_advisory_lock(key1::int4, key2) END::int;
                    END LOOP;
                    EXIT;
                EXCEPTION WHEN query_canceled THEN
                    canceled := SQLERRM;
                END;
            END LOOP;
            RAISE SQLSTATE 'MTM02'; -- only a rollback releases a transaction-level lock
        EXCEPTION WHEN SQLSTATE 'MTM02' THEN
            names := names || name; counts := counts || taken;
        END;
        IF canceled IS NOT NULL THEN
            RAISE query_canceled USING MESSAGE = canceled;
        END IF;
    END LOOP;
    RETURN (SELECT coalesce(jsonb_object_agg(l, n), '{}') FROM unnest(names, counts) u (l, n) WHERE n > 0);
END $$;
