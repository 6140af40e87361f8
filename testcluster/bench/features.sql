-- The tables and routines of the subject "features". :n is the size of a large input.
CREATE TABLE plain (id bigint PRIMARY KEY, n int);
CREATE TABLE item (id bigserial PRIMARY KEY, n int, note text);
CREATE TABLE counter (id int PRIMARY KEY, n int);
CREATE TABLE keyless (id int, n int);
CREATE TABLE audited (id int PRIMARY KEY, n int);
CREATE TABLE trail (at timestamptz DEFAULT now(), what jsonb);
CREATE TABLE scratch (id serial PRIMARY KEY);
CREATE TABLE parent (id bigint PRIMARY KEY);
CREATE TABLE child (id bigint PRIMARY KEY, parent bigint REFERENCES parent ON DELETE CASCADE DEFERRABLE INITIALLY DEFERRED);
CREATE INDEX ON child (parent);
CREATE TABLE article (id bigint PRIMARY KEY, body text, words tsvector GENERATED ALWAYS AS (to_tsvector('english', body)) STORED);
CREATE INDEX ON article USING gin (words);
CREATE TABLE guarded (id int PRIMARY KEY, tenant text DEFAULT current_user, n int);
ALTER TABLE guarded ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY own ON guarded USING (tenant = current_user);
CREATE TABLE reading (id bigint, day int, PRIMARY KEY (id, day)) PARTITION BY LIST (day);
CREATE SEQUENCE ticket;
DO $$ BEGIN
    FOR day IN 0 .. 49 LOOP
        EXECUTE format('CREATE TABLE reading_%s PARTITION OF reading FOR VALUES IN (%1$s)', day);
    END LOOP;
END $$;

INSERT INTO item (id, n) SELECT -g, g FROM generate_series(1, :n) g;
INSERT INTO counter SELECT g, 0 FROM generate_series(1, :n) g;
INSERT INTO keyless TABLE counter;
INSERT INTO audited TABLE counter;
INSERT INTO guarded (id, n) TABLE counter;
CREATE MATERIALIZED VIEW totals AS SELECT id % 100 AS k, sum(n) FROM counter GROUP BY 1;
CREATE UNIQUE INDEX ON totals (k);

CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO trail (what) VALUES (to_jsonb(NEW)); RETURN NULL; END $$;
CREATE TRIGGER audit AFTER UPDATE ON audited FOR EACH ROW EXECUTE FUNCTION audit();
CREATE FUNCTION total(k int) RETURNS bigint LANGUAGE plpgsql AS $$ BEGIN RETURN (SELECT sum(n) FROM counter WHERE id <= k); END $$;
CREATE FUNCTION total_of(t text, k int, OUT total bigint) LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE format('SELECT sum(n) FROM %I WHERE id <= $1', t) INTO total USING k;
END $$;
CREATE FUNCTION bump_in(t text, k int) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE format('UPDATE %I SET n = n + 1 WHERE id <= $1', t) USING k;
END $$;
CREATE FUNCTION bump_locked(k int) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_advisory_xact_lock(2);
    UPDATE counter SET n = n + 1 WHERE id <= k;
END $$;
CREATE PROCEDURE batches(k int) LANGUAGE plpgsql AS $$
BEGIN
    FOR batch IN 1 .. 3 LOOP
        UPDATE counter SET n = n + 1 WHERE id <= k;
        COMMIT;
    END LOOP;
END $$;
ANALYZE item, counter, keyless, audited, guarded;
