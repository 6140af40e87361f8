-- What mtm tells its own capture is rows of mtm.said. Any slot can decode those, and DDL may hold passwords: so they are encrypted.
-- internal/contract/sealed is the other side.

-- The key, which is this node's own and has 244 random bits. No slot must see its row: that is written while the table is unlogged, and CLUSTER
-- logs whole pages. SET LOGGED would log the row.
DO $$
BEGIN
    IF to_regclass('mtm.said_secret') IS NOT NULL THEN
        RETURN;
    END IF;
    CREATE UNLOGGED TABLE mtm.said_secret AS SELECT true AS only_row, gen_random_uuid() AS high, gen_random_uuid() AS low;
    UPDATE pg_class SET relpersistence = 'p' WHERE oid = to_regclass('mtm.said_secret');
    ALTER TABLE mtm.said_secret ADD PRIMARY KEY (only_row);
    CLUSTER mtm.said_secret USING said_secret_pkey;
    ALTER TABLE mtm.said_secret SET WITHOUT CLUSTER;
    -- Encrypted text does not compress, and would go to the TOAST table.
    EXECUTE format('ALTER TABLE mtm.said SET (toast_tuple_target = %s)', current_setting('block_size')::int - 32);
END $$;
REVOKE ALL ON mtm.said_secret FROM public;

-- The exception lets go of the lock, which a user would see. A snapshot that is older than the key gets one that nobody has, and capture
-- refuses its transaction.
CREATE OR REPLACE FUNCTION mtm.said_key(OUT key bytea) LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
    SELECT uuid_send(high) || uuid_send(low) INTO key FROM mtm.said_secret;
    RAISE EXCEPTION USING ERRCODE = 'MTM00';
EXCEPTION WHEN SQLSTATE 'MTM00' THEN
    key := coalesce(key, uuid_send(gen_random_uuid()));
END $$;

-- The encoding in which mtmd gets text. In SQL_ASCII a conversion to UTF8 would change nothing, but refuse some bytes.
CREATE OR REPLACE FUNCTION mtm.text_encoding() RETURNS name LANGUAGE sql STABLE PARALLEL SAFE
AS $$ SELECT CASE WHEN pg_catalog.getdatabaseencoding() OPERATOR(pg_catalog.=) 'SQL_ASCII' THEN 'SQL_ASCII' ELSE 'UTF8' END::pg_catalog.name $$;

-- Encrypts a text. PostgreSQL has no cipher, so the key stream is the KDF of ANSI X9.63: block n is SHA-512(key, n, nonce). The result is the
-- nonce and the blocks, in base64. At least 8 zeros fill the last block, and show the reader that it has the right key.
-- A custom plan would have the key as a constant, and any role can have plans printed.
CREATE OR REPLACE FUNCTION mtm.seal(content text) RETURNS text
LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET jit = off AS $$
DECLARE
    key CONSTANT bytea := mtm.said_key();
    nonce CONSTANT bytea := uuid_send(gen_random_uuid());
    plain CONSTANT bytea := convert_to(content, mtm.text_encoding()) || decode(repeat('00', 8 + 63), 'hex');
BEGIN
    RETURN (SELECT encode(nonce || string_agg(substr(varbit_send(('x' || encode(substr(plain, n * 64 - 63, 64), 'hex'))::varbit
            # ('x' || encode(sha512(key || int4send(n) || nonce), 'hex'))::varbit), 5), ''), 'base64')
        FROM generate_series(1, length(plain) / 64) n);
END $$;

-- Tells the other nodes something, in its place in the stream of changes. They believe it because only the owner can: a logical message
-- anybody can write. Whoever can be called by clients must not pass on what they say.
-- Marks and retired names are read from the WAL itself, and stay as they are: they have only digests and the names of objects.
CREATE OR REPLACE FUNCTION mtm.say(prefix text, content text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_tidscan = on AS $$
DECLARE
    place tid;
BEGIN
    IF prefix NOT IN ('mtm.mark', 'mtm.name') AND content <> '' THEN
        prefix := 'sealed1:' || prefix;
        content := mtm.seal(content);
    END IF;
    INSERT INTO mtm.said (prefix, content) VALUES (say.prefix, say.content) RETURNING ctid INTO place;
    DELETE FROM mtm.said WHERE ctid = place; -- not by its key: SERIALIZABLE transactions would meet in the index
END $$;

-- Keeps the rest of the transaction's utility statements out of pg_stat_statements. The gateway calls it just before PREPARE TRANSACTION.
CREATE OR REPLACE FUNCTION mtm.untrack() RETURNS text LANGUAGE plpgsql SECURITY DEFINER
AS $$ BEGIN RETURN pg_catalog.set_config('pg_stat_statements.track_utility', 'off', true); END $$;
