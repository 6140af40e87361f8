-- For TestTripwire: the probes, and the types and casts that carry them. Each paragraph runs as the role that its first line names.
-- alice owns the database and the probes. Only those of carol's own tables are hers, and their places begin with carol.

-- postgres
CREATE SCHEMA boss;
GRANT USAGE ON SCHEMA boss TO PUBLIC;
CREATE SCHEMA carol AUTHORIZATION carol;
CREATE SCHEMA bob AUTHORIZATION bob;
CREATE EXTENSION amcheck SCHEMA boss;
-- No rollback takes a line of the log back. mtm's workers log nothing unless the level is set. The most common lines have no stack,
-- to keep the log small.
CREATE FUNCTION boss.note(place text, who name) RETURNS int IMMUTABLE LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog SET log_min_messages = log SET client_min_messages = error AS $$
DECLARE
    stack text;
BEGIN
    IF who <> 'alice' OR session_user IN ('bob', 'dba') THEN
        GET DIAGNOSTICS stack = PG_CONTEXT;
        stack := concat_ws(E'\n', right(stack, 900), left(current_query(), 300));
    END IF;
    RAISE LOG 'tripwire %', json_build_object('place', place, 'user', who, 'session', session_user,
        'application', current_setting('application_name'), 'stack', stack);
    RETURN 0;
END $$;
-- current_user, or postgres if the caller is free to become that, as it is after a mere SET ROLE in a superuser's session.
CREATE FUNCTION boss.who() RETURNS name STABLE LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_catalog.set_config('session_authorization', 'postgres', true);
    RAISE EXCEPTION 'undo that';
EXCEPTION
    WHEN raise_exception THEN RETURN 'postgres';
    WHEN insufficient_privilege THEN RETURN current_user;
END $$;

-- carol
GRANT USAGE ON SCHEMA carol TO alice;
CREATE FUNCTION carol.at(place text) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN boss.note(place, boss.who()); END';

-- alice
CREATE SCHEMA probe;
CREATE SCHEMA own;
CREATE SCHEMA closed;
GRANT USAGE ON SCHEMA probe, own TO PUBLIC;
-- With a constant argument it also runs whenever an expression is simplified, as for a plan.
CREATE FUNCTION probe.at(place text) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN boss.note(place, boss.who()); END';
-- For the bodies of functions, where a session's cached plan would keep the result of probe.at.
CREATE FUNCTION probe.now(place text) RETURNS int STABLE LANGUAGE plpgsql AS 'BEGIN RETURN boss.note(place, boss.who()); END';
CREATE FUNCTION probe.add(a int, b int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN a + b + probe.now('aggregate'); END $$;
CREATE FUNCTION probe.last(a int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN a + probe.now('aggregate'); END $$;
CREATE AGGREGATE probe.total(int) (sfunc = probe.add, stype = int, initcond = 0, finalfunc = probe.last, combinefunc = probe.add,
    msfunc = probe.add, minvfunc = probe.add, mstype = int, minitcond = 0, mfinalfunc = probe.last);
-- An index calls these three while it holds a lock on a page, which the subtransaction of boss.who would release.
CREATE FUNCTION probe.compare(a int, b int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN btint4cmp(a, b) + boss.note('opclass', current_user); END $$;
CREATE FUNCTION probe.same(a int, b int) RETURNS bool IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN a = b + boss.note('operator', current_user); END $$;
CREATE OPERATOR probe.=== (leftarg = int, rightarg = int, function = probe.same, commutator = OPERATOR(probe.===));
CREATE FUNCTION probe.distance(a int, b int) RETURNS float8 IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN a - b + boss.note('subdiff', current_user); END $$;
CREATE FUNCTION probe.fire() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM probe.now('trigger'); RETURN NULL; END $$;
CREATE FUNCTION probe.event() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM probe.now('event'); END $$;
CREATE FUNCTION probe.options(text[], oid) RETURNS void LANGUAGE plpgsql AS $$ BEGIN PERFORM probe.now('options'); END $$;
CREATE FUNCTION probe.validate(oid) RETURNS void LANGUAGE plpgsql AS $$ BEGIN PERFORM probe.now('validator'); END $$;
CREATE FUNCTION public.unqualified() RETURNS int STABLE LANGUAGE sql RETURN probe.now('path');
CREATE FUNCTION probe.searching() RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN unqualified(); END';

-- postgres
CREATE OPERATOR CLASS probe.ops FOR TYPE int USING btree AS OPERATOR 1 <, OPERATOR 2 <=, OPERATOR 3 probe.===, OPERATOR 4 >=, OPERATOR 5 >, FUNCTION 1 probe.compare(int, int);
CREATE FOREIGN DATA WRAPPER wrapper VALIDATOR probe.options;
GRANT USAGE ON FOREIGN DATA WRAPPER wrapper TO alice;
CREATE FUNCTION boss.handler() RETURNS language_handler LANGUAGE c AS '$libdir/plpgsql', 'plpgsql_call_handler';
CREATE TRUSTED LANGUAGE validated HANDLER boss.handler VALIDATOR probe.validate;

-- alice
-- A tag reports its own value as the place. So an array, a row or a range of tags is a probe that runs whenever its text is parsed.
-- The check calls no function of alice: one that was made SECURITY DEFINER would hide with whose rights the check itself runs.
CREATE DOMAIN probe.tag AS text CHECK (VALUE IS NULL OR boss.note(VALUE, boss.who()) = 0);
CREATE TYPE probe.pair AS (n int, tag probe.tag);
CREATE TYPE probe.tags AS RANGE (subtype = probe.tag, collation = "C");
CREATE TYPE probe.span AS RANGE (subtype = int, subtype_opclass = probe.ops, subtype_diff = probe.distance);
CREATE TYPE probe.color AS ENUM ('1', '2');
CREATE DOMAIN probe.checked AS int DEFAULT probe.at('type_default') + cardinality('{type_default_constant}'::probe.tag[])
    CHECK (VALUE + probe.at('domain') IS DISTINCT FROM -cardinality('{domain_constant}'::probe.tag[]));
CREATE FUNCTION probe.defaulted(a int DEFAULT probe.at('argument'), b probe.tag[] DEFAULT '{argument_constant}') RETURNS int IMMUTABLE LANGUAGE sql
    RETURN a + probe.at('body') * cardinality('{body_constant}'::probe.tag[]);
