-- The tables of TestPairsConflictAsOnPlainServer, and the ways to lock their rows. An ordinary role owns all but "whole".
CREATE ROLE app;
GRANT CREATE ON SCHEMA public TO app;
CREATE TABLE whole (id int PRIMARY KEY, v int, pad text);
GRANT ALL ON whole TO app;
SET ROLE app;

CREATE TABLE large (id int PRIMARY KEY, v int, pad text);
INSERT INTO large SELECT i, 0, repeat('x', 1000) FROM generate_series(1000, 3000) i;
CREATE TABLE parted (id int PRIMARY KEY, v int, pad text) PARTITION BY HASH (id);
CREATE TABLE parted0 PARTITION OF parted FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE parted1 PARTITION OF parted FOR VALUES WITH (MODULUS 2, REMAINDER 1);
CREATE TABLE nullable (id int UNIQUE, v int, pad text);
CREATE TABLE guarded (id int PRIMARY KEY, v int, pad text);
ALTER TABLE guarded ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY gateway_only ON guarded USING (current_setting('application_name') = 'pair');
CREATE TABLE keyless (id int, v int, pad text);

CREATE TABLE child (whole int REFERENCES whole, large int REFERENCES large, parted int REFERENCES parted, nullable int REFERENCES nullable (id),
    guarded int REFERENCES guarded);
CREATE TABLE witness (session text PRIMARY KEY, saw bigint);
CREATE TABLE ballast (id int PRIMARY KEY, pad text);

CREATE FUNCTION run(query text) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    r record;
BEGIN
    FOR r IN EXECUTE reverse(query) LOOP
    END LOOP;
    RETURN true;
END $$;
CREATE OPERATOR @! (RIGHTARG = text, FUNCTION = run);

CREATE TABLE later (query text);
CREATE FUNCTION run_later() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM run(NEW.query); RETURN NULL; END';
CREATE CONSTRAINT TRIGGER run AFTER INSERT ON later INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION run_later();

CREATE FUNCTION veto() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
DO $$
DECLARE
    t text;
BEGIN
    FOREACH t IN ARRAY '{whole,large,parted,nullable,guarded,keyless}'::text[] LOOP
        EXECUTE format('CREATE TRIGGER veto BEFORE UPDATE ON %I FOR EACH ROW WHEN (NEW.v < 0) EXECUTE FUNCTION veto()', t);
        EXECUTE format('CREATE VIEW %I AS SELECT * FROM %I WHERE id = 1 FOR UPDATE', t || '_first', t);
    END LOOP;
END $$;

CREATE FUNCTION take(k int) RETURNS void LANGUAGE sql AS 'SELECT pg_advisory_xact_lock(k)';
CREATE FUNCTION take_shared(k int) RETURNS void LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_xact_lock_shared(k); END';
CREATE FUNCTION try_first(k int) RETURNS void LANGUAGE plpgsql AS 'BEGIN IF NOT pg_try_advisory_xact_lock(k) THEN PERFORM take(k); END IF; END';
CREATE FUNCTION take_in_handler(k int) RETURNS void LANGUAGE plpgsql AS 'BEGIN PERFORM take(k); EXCEPTION WHEN no_data_found THEN END';
CREATE TABLE locking (k int);
CREATE FUNCTION take_for_row() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM take(NEW.k); RETURN NULL; END';
CREATE TRIGGER take BEFORE INSERT ON locking FOR EACH ROW EXECUTE FUNCTION take_for_row();
