-- For TestNoSuperuserOnBehalfOfARole: functions that report their user, in every place where the catalogs can name one.
-- Each paragraph runs as the role that its first line names.

-- postgres
CREATE SCHEMA probe AUTHORIZATION app;
CREATE SCHEMA own AUTHORIZATION app;
CREATE SCHEMA boss;
GRANT USAGE ON SCHEMA boss TO app;
GRANT CREATE ON SCHEMA public TO app;
CREATE FUNCTION boss.note(place text, who name) RETURNS void LANGUAGE plpgsql AS 'BEGIN END';

-- app
CREATE FUNCTION probe.at(place text) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN PERFORM boss.note(place, current_user); RETURN 0; END $$;
CREATE FUNCTION probe.add(a int, b int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN a + b + probe.at('aggregate'); END $$;
CREATE FUNCTION probe.last(a int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN a + probe.at('aggregate'); END $$;
CREATE AGGREGATE probe.total(int) (sfunc = probe.add, stype = int, initcond = 0, finalfunc = probe.last, combinefunc = probe.add,
    msfunc = probe.add, minvfunc = probe.add, mstype = int, minitcond = 0, mfinalfunc = probe.last);
CREATE FUNCTION probe.compare(a int, b int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN btint4cmp(a, b) + probe.at('opclass'); END $$;
CREATE FUNCTION probe.same(a int, b int) RETURNS bool IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN a = b + probe.at('operator'); END $$;
CREATE OPERATOR probe.=== (leftarg = int, rightarg = int, function = probe.same, commutator = OPERATOR(probe.===));
CREATE FUNCTION probe.distance(a int, b int) RETURNS float8 IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN a - b + probe.at('subdiff'); END $$;
CREATE FUNCTION probe.defaulted(a int DEFAULT probe.at('argument')) RETURNS int IMMUTABLE LANGUAGE sql RETURN a + probe.at('body');
CREATE FUNCTION probe.fire() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM probe.at('trigger'); RETURN NULL; END $$;
CREATE FUNCTION probe.event() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM probe.at('event'); END $$;
CREATE FUNCTION probe.options(text[], oid) RETURNS void LANGUAGE plpgsql AS $$ BEGIN PERFORM probe.at('options'); END $$;
CREATE FUNCTION probe.validate(oid) RETURNS void LANGUAGE plpgsql AS $$ BEGIN PERFORM probe.at('validator'); END $$;
CREATE DOMAIN own.checked AS int DEFAULT probe.at('type_default') CHECK (VALUE + probe.at('domain') IS DISTINCT FROM -1);
CREATE TYPE own.color AS ENUM ('1', '2');
CREATE FUNCTION probe.number(c own.color) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN concat(c)::int + probe.at('cast'); END $$;
CREATE CAST (own.color AS int) WITH FUNCTION probe.number AS IMPLICIT;
CREATE FUNCTION probe.spell(c own.color) RETURNS text IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN PERFORM probe.at('cast'); RETURN concat(c); END $$;
CREATE CAST (own.color AS text) WITH FUNCTION probe.spell;
CREATE FUNCTION public.unqualified() RETURNS int IMMUTABLE LANGUAGE sql RETURN probe.at('path');
CREATE FUNCTION probe.searching() RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN unqualified(); END';
CREATE FUNCTION public.unnest(text[]) RETURNS SETOF text LANGUAGE sql AS $$ SELECT pg_catalog.unnest($1) WHERE probe.at('overload') = 0 $$;
CREATE FUNCTION public.format(text, name, name) RETURNS text LANGUAGE sql AS $$ SELECT pg_catalog.format($1, $2, $3) WHERE probe.at('overload') = 0 $$;
CREATE FUNCTION public.hashtextextended(text, int) RETURNS bigint LANGUAGE sql AS $$ SELECT pg_catalog.hashtextextended($1, $2 + probe.at('overload')) $$;

-- postgres
CREATE OPERATOR CLASS probe.ops FOR TYPE int USING btree AS OPERATOR 1 <, OPERATOR 2 <=, OPERATOR 3 probe.===, OPERATOR 4 >=, OPERATOR 5 >, FUNCTION 1 probe.compare(int, int);
CREATE FOREIGN DATA WRAPPER wrapper VALIDATOR probe.options;
GRANT USAGE ON FOREIGN DATA WRAPPER wrapper TO app;
CREATE FUNCTION boss.handler() RETURNS language_handler LANGUAGE c AS '$libdir/plpgsql', 'plpgsql_call_handler';
CREATE TRUSTED LANGUAGE validated HANDLER boss.handler VALIDATOR probe.validate;

-- app
CREATE TYPE own.span AS RANGE (subtype = int, subtype_opclass = probe.ops, subtype_diff = probe.distance);
CREATE TABLE own.parent (id int PRIMARY KEY);
CREATE INDEX ON own.parent ((id + probe.at('parent')));
CREATE TABLE own.rich (id int PRIMARY KEY, v int DEFAULT probe.at('default') CHECK (v + probe.at('check') >= 0), p int DEFAULT 1 REFERENCES own.parent,
    d own.checked, ds own.checked[] DEFAULT '{1}', s own.span DEFAULT '[1,2)', g int GENERATED ALWAYS AS (id + probe.at('generated')) STORED, pad text,
    EXCLUDE ((probe.last(id)) WITH =) DEFERRABLE INITIALLY DEFERRED);
-- An automatic ANALYZE would turn the check on again in a peer's worker. That worker rolls back and retries, but the probe's file stays.
ALTER TABLE own.rich SET (autovacuum_enabled = off);
CREATE INDEX ON own.rich ((v + probe.at('index') + probe.defaulted())) WHERE v > probe.at('predicate');
CREATE INDEX ON own.rich (v probe.ops);
CREATE INDEX ON own.rich USING gist (s);
CREATE STATISTICS own.statistics ON (v + probe.at('statistics')) FROM own.rich;
CREATE TRIGGER fire AFTER UPDATE ON own.rich FOR EACH ROW WHEN (new.v > probe.at('when')) EXECUTE FUNCTION probe.fire();
CREATE RULE also AS ON DELETE TO own.rich WHERE old.v > probe.at('rule') DO ALSO SELECT probe.at('action');
CREATE TABLE own.bound (id int PRIMARY KEY, v int);
CREATE INDEX ON own.bound ((v + probe.at('bound')));
CREATE POLICY policy ON own.bound USING (id > probe.at('using')) WITH CHECK (id > probe.at('with_check'));
ALTER TABLE own.bound ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE TABLE own.parts (id int, v int) PARTITION BY RANGE ((id + probe.at('partition_key')) probe.ops);
CREATE TABLE own.parts_1 PARTITION OF own.parts FOR VALUES FROM (0) TO (MAXVALUE);
CREATE TABLE own.searching (id int PRIMARY KEY, v int, p int DEFAULT 1 REFERENCES own.parent);
CREATE INDEX ON own.searching ((v + probe.searching()));
CREATE MATERIALIZED VIEW own.summary AS SELECT probe.total(v) AS total FROM own.rich;
CREATE INDEX ON own.summary ((total + probe.at('summary')));
CREATE TABLE own.leaf (id int PRIMARY KEY, v int);
CREATE INDEX ON own.leaf ((v + probe.at('leaf')));

-- postgres
CREATE TABLE boss.parent (id int PRIMARY KEY);
CREATE TABLE boss.typed (id int PRIMARY KEY, v int, d own.checked[] DEFAULT '{1}') WITH (autovacuum_enabled = off);
CREATE TABLE boss.indexed (id int PRIMARY KEY, v int) WITH (autovacuum_enabled = off);
CREATE INDEX ON boss.indexed ((v + probe.at('boss_index')));
CREATE TABLE boss.classed (id int PRIMARY KEY, v int) WITH (autovacuum_enabled = off);
CREATE INDEX ON boss.classed (v probe.ops);
CREATE TABLE boss.parts (id int PRIMARY KEY, v int) PARTITION BY RANGE (id);
ALTER TABLE boss.parts ATTACH PARTITION own.leaf FOR VALUES FROM (0) TO (MAXVALUE);
CREATE FUNCTION boss.wrapping(v int) RETURNS int IMMUTABLE LANGUAGE sql AS $$ SELECT v + probe.at('by_name') $$;
CREATE FUNCTION boss.wrapping_twice(v int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN boss.wrapping(v); END';
CREATE TABLE boss.wrapped (id int PRIMARY KEY, v int, g int GENERATED ALWAYS AS (boss.wrapping_twice(id)) STORED) WITH (autovacuum_enabled = off);
CREATE INDEX ON boss.wrapped (boss.wrapping_twice(id));
INSERT INTO own.parent VALUES (1), (2);
INSERT INTO boss.parent VALUES (1), (2);
CREATE TABLE boss.child (id int PRIMARY KEY, v int, p int DEFAULT 1 REFERENCES own.parent);
GRANT ALL ON ALL TABLES IN SCHEMA boss TO app;
CREATE EVENT TRIGGER event ON ddl_command_end WHEN TAG IN ('ALTER TABLE', 'CREATE VIEW', 'GRANT') EXECUTE FUNCTION probe.event();

-- app
CREATE TABLE own.colored (id int PRIMARY KEY, v int, c own.color);
