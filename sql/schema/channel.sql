-- The channel by which SQL functions ask mtmd. Package sql/channel is the other side, and docs/contributing/design-sql.md has the design.
--
-- A mailbox is a file of the server with one line. No transaction's mode or snapshot affects a file, and only a superuser can write or read
-- one, so a line needs no signature and no cipher. The line of a request and that of an answer have four fields:
--
--   PROCESS ID RECEIVER REQUEST    RECEIVER is the process of mtmd's desk, or 0 for the session's gateway
--   PROCESS ID GATE     ANSWER     GATE is the key of an advisory lock that mtmd holds until the process may go on, or 0
--
-- PROCESS is the asker, and ID is random. The last field is JSON in hexadecimal, and has at most 64 MiB before that encoding.

CREATE OR REPLACE FUNCTION mtm.mailbox_file(mailbox text) RETURNS text LANGUAGE sql IMMUTABLE RETURN 'pg_stat_tmp/mtm_' || mailbox;

-- The line is not a part of the COPY's text, which pg_stat_statements would keep.
-- ext4 and XFS write a file to disk when it is first closed after a truncation, and the next truncation waits for that. So the query opens and
-- closes the file while it is still empty.
CREATE OR REPLACE FUNCTION mtm.write_line(mailbox text, line text) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM set_config('mtm.line', line, true);
    EXECUTE format($c$COPY (SELECT current_setting('mtm.line') WHERE current_setting('mtm.line') <> '' AND pg_read_binary_file(%1$L, 0, 0) = '') TO %1$L$c$,
        current_setting('data_directory') || '/' || mtm.mailbox_file(mailbox));
    PERFORM set_config('mtm.line', '', true);
END $$;

-- Fills the eight spares, files of 64 KiB that mtm.post empties on a full disk. The first is emptied first and filled last.
CREATE OR REPLACE FUNCTION mtm.fill_spares() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    FOR spare IN REVERSE 8 .. 1 LOOP
        CONTINUE WHEN (pg_stat_file(mtm.mailbox_file('spare_' || spare), true)).size = 65536;
        PERFORM mtm.write_line('spare_' || spare, repeat('x', 65535));
    END LOOP;
EXCEPTION WHEN disk_full THEN
    NULL;
END $$;

-- Replaces the line of a mailbox. On a full disk, a line that is no longer than a spare takes the place of one.
CREATE OR REPLACE FUNCTION mtm.post(mailbox text, line text) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    FOR spare IN 1 .. 9 LOOP
        BEGIN
            PERFORM mtm.write_line(mailbox, line);
            RETURN;
        EXCEPTION WHEN disk_full THEN
            IF spare > 8 OR octet_length(line) >= 65536 THEN
                RAISE;
            END IF;
            PERFORM mtm.write_line('spare_' || spare, '');
        END;
    END LOOP;
END $$;

-- Whether a mailbox begins with these fields. A crash may have left any bytes in it.
CREATE OR REPLACE FUNCTION mtm.has_line(mailbox text, fields text) RETURNS boolean LANGUAGE sql
RETURN coalesce(pg_read_binary_file(mtm.mailbox_file(mailbox), 0, octet_length(fields) + 1, true) = convert_to(fields || ' ', 'SQL_ASCII'), false);

-- The fields of a mailbox's line. It returns NULL unless the line begins with the given ones, and is completely written.
CREATE OR REPLACE FUNCTION mtm.read_line(mailbox text, fields text) RETURNS text[] LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    line text;
BEGIN
    IF mtm.has_line(mailbox, fields) THEN
        line := encode(pg_read_binary_file(mtm.mailbox_file(mailbox)), 'escape');
    END IF;
    RETURN CASE WHEN starts_with(line, fields || ' ') AND strpos(line, E'\n') > 0 THEN string_to_array(split_part(line, E'\n', 1), ' ') END;
END $$;

-- The answer that follows from a line. If the line has a gate, it waits there for as long as lock_timeout allows, and the answer is that of
-- the next line. It is NULL if mtmd has opened the gate without writing one, as it does by dying.
CREATE OR REPLACE FUNCTION mtm.await_answer(mailbox text, line text[]) RETURNS json LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    gate CONSTANT int8 := line[3];
BEGIN
    IF gate <> 0 THEN
        BEGIN
            PERFORM pg_advisory_xact_lock_shared(gate);
            RAISE SQLSTATE 'MTM00'; -- only a rollback releases a transaction-level lock
        EXCEPTION WHEN SQLSTATE 'MTM00' THEN
            line := mtm.read_line(mailbox, line[1] || ' ' || line[2]);
        END;
        IF line[3]::int8 = gate THEN
            RETURN NULL;
        END IF;
    END IF;
    RETURN convert_from(decode(line[4], 'hex'), mtm.text_encoding())::json;
END $$;

-- The number in the names of this process's mailboxes. SQL cannot remove a file, so it is the process's place among the server's backends.
-- mtm.mailbox only saves reading pg_locks.
CREATE OR REPLACE FUNCTION mtm.own_mailbox() RETURNS text LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    known CONSTANT text := substring(current_setting('mtm.mailbox', true) FROM '^[0-9]{1,9}$');
BEGIN
    IF mtm.has_line('request_' || known, pg_backend_pid()::text) THEN
        RETURN known;
    END IF;
    RETURN set_config('mtm.mailbox', (SELECT split_part(virtualtransaction, '/', 1) FROM pg_lock_status() WHERE pid = pg_backend_pid() LIMIT 1), false);
END $$;

-- Sends the gateway a message in ASCII, whatever client_min_messages says. Its context has the text of the calling statements, which
-- the client's encoding may be unable to express.
CREATE OR REPLACE FUNCTION mtm.tell_gateway(code pg_catalog.text, message pg_catalog.text) RETURNS void LANGUAGE plpgsql SET client_encoding = SQL_ASCII AS $$
BEGIN
    RAISE INFO USING ERRCODE = code, MESSAGE = message;
END $$;

-- Sends a request, and returns its answer: NULL if the receiver has written no line within 5 s. The receiver learns the request's address,
-- which is the number of its mailbox and its ID, in one of two ways:
--
--   the desk      finds it in application_name. It looks once a second, and at once if a gateway has seen the notice MTM01.
--   the gateway   gets it as a message MTM04, and then "over" when the process waits no longer.
--
-- Any role can do the same, but then has no request in the mailbox. The gateway keeps both kinds of message from the client.
CREATE OR REPLACE FUNCTION mtm.request(receiver int, kind text, argument jsonb) RETURNS json
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    mailbox CONSTANT text := mtm.own_mailbox();
    id CONSTANT text := gen_random_uuid(); -- random() would disturb the client's setseed()
    asker CONSTANT text := pg_backend_pid() || ' ' || id;
    content CONSTANT bytea := convert_to(jsonb_build_object('kind', kind, 'argument', argument)::text, mtm.text_encoding());
    give_up timestamptz;
    line text[];
    answer json;
BEGIN
    IF length(content) > 67108864 THEN
        RAISE EXCEPTION 'the request to mtmd is longer than 64 MiB' USING ERRCODE = 'program_limit_exceeded';
    END IF;
    BEGIN
        PERFORM mtm.post('request_' || mailbox, concat_ws(' ', asker, receiver, encode(content, 'hex')));
        IF receiver = 0 THEN
            PERFORM mtm.tell_gateway('MTM04', mailbox || ' ' || id);
        ELSE
            PERFORM set_config('application_name', format('mtm?%s %s', mailbox, id), true);
            IF current_setting('mtm.gateway', true) = 'on' THEN
                PERFORM mtm.tell_gateway('MTM01', 'mtm.ask');
            END IF;
        END IF;
        give_up := clock_timestamp() + interval '5 s';
        WHILE line IS NULL AND clock_timestamp() <= give_up LOOP
            PERFORM pg_sleep(0.0005);
            line := mtm.read_line('answer_' || mailbox, asker);
        END LOOP;
        answer := mtm.await_answer('answer_' || mailbox, line);
        RAISE SQLSTATE 'MTM00'; -- which restores application_name
    EXCEPTION WHEN OTHERS OR query_canceled THEN
        IF receiver = 0 THEN
            PERFORM mtm.tell_gateway('MTM04', 'over');
        END IF;
        -- Neither text stays on disk. The files keep their blocks, which a full disk might not give back.
        PERFORM mtm.post('request_' || mailbox, pg_backend_pid() || ' ');
        PERFORM mtm.post('answer_' || mailbox, ' ') WHERE receiver <> 0;
        IF SQLSTATE <> 'MTM00' THEN
            RAISE;
        END IF;
    END;
    RETURN answer;
END $$;
