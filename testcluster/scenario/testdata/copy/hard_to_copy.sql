-- A database that runs, and that pg_dump and pg_restore would not copy. Each paragraph is one request of a superuser.

CREATE ROLE app; GRANT CREATE ON DATABASE postgres TO app; GRANT CREATE ON SCHEMA public TO app;
CREATE SCHEMA extensions; GRANT USAGE ON SCHEMA extensions TO PUBLIC; CREATE EXTENSION unaccent SCHEMA extensions

-- Only the owner's search_path has the extension. The function is used in every place that takes one.
ALTER ROLE app SET search_path = public, extensions; SET ROLE app; CREATE EXTENSION citext; SET search_path = public, extensions;
CREATE FUNCTION folded(text) RETURNS text LANGUAGE sql IMMUTABLE AS 'SELECT unaccent($1)';
CREATE FUNCTION folded_late(text) RETURNS text LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN unaccent($1); END';
CREATE DOMAIN plain AS text CHECK (folded(VALUE) = VALUE); CREATE SEQUENCE shared;
CREATE TABLE people (id bigserial PRIMARY KEY, ticket bigint DEFAULT nextval('shared'), name text CHECK (folded(name) <> ''), nick plain,
    sorted text GENERATED ALWAYS AS (folded(name)) STORED);
CREATE INDEX ON people (folded_late(name)); CREATE INDEX ON people (id) WHERE folded_late(name) > 'a'; CREATE STATISTICS names ON (folded(name)) FROM people;
CREATE TABLE by_name (name text) PARTITION BY LIST (folded(name));
CREATE TABLE by_e PARTITION OF by_name FOR VALUES IN ('e'); CREATE TABLE by_other PARTITION OF by_name DEFAULT;
CREATE MATERIALIZED VIEW grouped AS SELECT id, name FROM people GROUP BY id WITH NO DATA

INSERT INTO people (name, nick) VALUES ('é', 'e'), ('x', 'x'); INSERT INTO by_name VALUES ('é'), ('x')

-- An index of a partitioned table is invalid until each partition has one.
CREATE INDEX ON ONLY by_name (name)

-- No search_path has it any more for this superuser's table, whose plans call the function.
RESET ROLE; ALTER DATABASE postgres SET search_path = public, extensions;
CREATE FUNCTION root_folded(text) RETURNS text LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN unaccent($1); END';
CREATE TABLE roots (id serial PRIMARY KEY, ticket bigint DEFAULT nextval('shared'), name text, twice int GENERATED ALWAYS AS (id * 2) STORED);
CREATE INDEX ON roots (root_folded(name));
CREATE STATISTICS root_names ON (name || root_folded('é')) FROM roots

INSERT INTO roots (name) VALUES ('é')

ALTER DATABASE postgres RESET search_path

-- The owner's search_path has another function of the name than the database's.
RESET search_path; CREATE ROLE tenant; CREATE SCHEMA rented AUTHORIZATION tenant; ALTER ROLE tenant IN DATABASE postgres SET search_path = rented;
CREATE FUNCTION public.rate() RETURNS int IMMUTABLE RETURN 1; SET ROLE tenant; SET search_path = rented; CREATE FUNCTION rate() RETURNS int IMMUTABLE RETURN 2;
CREATE FUNCTION priced(int) RETURNS int LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN $1 * rate(); END';
CREATE TABLE goods (n int PRIMARY KEY); CREATE INDEX ON goods (priced(n))

INSERT INTO goods VALUES (1), (2)

-- Functions read another table, and a setting of the database.
RESET search_path; RESET ROLE; ALTER DATABASE postgres SET app.unit = 'kg'; SET app.unit = 'kg'; SET ROLE app;
CREATE TABLE z_kinds (id int PRIMARY KEY, label text); INSERT INTO z_kinds VALUES (1, 'one'), (2, 'two');
CREATE FUNCTION label(int) RETURNS text LANGUAGE plpgsql IMMUTABLE AS
    'DECLARE l text; BEGIN SELECT label INTO STRICT l FROM public.z_kinds WHERE id = $1; RETURN l || current_setting(''app.unit''); END';
CREATE TABLE things (kind int CHECK (label(kind) <> '')); CREATE INDEX ON things (label(kind))

INSERT INTO things VALUES (1), (2)

-- Rows no longer satisfy their constraints. The domain's check depends on its table, so pg_dump adds it after the rows.
CREATE FUNCTION key_of(int) RETURNS int LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN $1; END';
CREATE DOMAIN looped AS int; CREATE TABLE changed (id int PRIMARY KEY CHECK (key_of(id) > 0), n looped); CREATE UNIQUE INDEX changed_key ON changed (key_of(id));
CREATE FUNCTION allowed(int) RETURNS bool RETURN key_of(1) > 0 OR EXISTS (SELECT FROM changed WHERE n < 0);
ALTER DOMAIN looped ADD CHECK (allowed(VALUE)); INSERT INTO changed VALUES (1, 1), (2, 2);
ALTER TABLE changed ADD CHECK (id > 5) NOT VALID, ADD FOREIGN KEY (id) REFERENCES people NOT VALID;
CREATE OR REPLACE FUNCTION key_of(int) RETURNS int LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN 0; END'

CREATE TABLE parents (id int PRIMARY KEY); CREATE TABLE orphans (id int PRIMARY KEY REFERENCES parents);
CREATE TABLE parted_orphans (id int PRIMARY KEY REFERENCES parents) PARTITION BY HASH (id);
CREATE TABLE orphans_0 PARTITION OF parted_orphans FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE orphans_1 PARTITION OF parted_orphans FOR VALUES WITH (MODULUS 2, REMAINDER 1);
INSERT INTO parents VALUES (1), (2); INSERT INTO orphans VALUES (1); INSERT INTO parted_orphans VALUES (1), (2)

RESET ROLE; ALTER TABLE parents DISABLE TRIGGER ALL; DELETE FROM parents; ALTER TABLE parents ENABLE TRIGGER ALL; SET ROLE app

-- Before PostgreSQL 18, a child may lack its parent's NOT NULL.
CREATE TABLE strict (id int NOT NULL); CREATE TABLE lax () INHERITS (strict)

DO $$ BEGIN IF current_setting('server_version_num')::int < 180000 THEN ALTER TABLE lax ALTER id DROP NOT NULL; INSERT INTO lax VALUES (NULL); END IF; END $$

-- Event triggers that fire in every session write rows, or refuse.
RESET ROLE; CREATE TABLE ddl_log (tag text);
CREATE FUNCTION log_ddl() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
    IF tg_tag = 'DROP SCHEMA' THEN RAISE 'no schema is ever dropped'; ELSIF current_setting('application_name') = 'mtm_copy' THEN INSERT INTO public.ddl_log VALUES (tg_tag); END IF;
END $$;
CREATE EVENT TRIGGER log_ddl ON ddl_command_start EXECUTE FUNCTION log_ddl(); ALTER EVENT TRIGGER log_ddl ENABLE ALWAYS
