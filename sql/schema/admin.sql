-- What administrators have the daemon do: mtm.add_node(), mtm.drop_node(), mtm.check_query(). It takes longer than a question may: so it is begun by one
-- question, and others follow it. The daemon ends, and undoes, what nobody follows any more: a cancelled statement, a lost session.
-- These functions are the only way to ask so: see mtm.proof.

CREATE OR REPLACE FUNCTION mtm.carry_out(beginning text) RETURNS text
LANGUAGE plpgsql VOLATILE STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    answer text;
    said text := '';
    report text := '';
    piece text;
    failure json;
BEGIN
    PERFORM mtm.ask(beginning);
    LOOP
        answer := mtm.ask('J');
        IF answer LIKE 'd%' THEN
            RETURN substr(answer, 2);
        ELSIF answer LIKE 'f%' THEN
            EXIT;
        ELSIF answer <> said THEN
            said := answer;
            RAISE NOTICE '%', substr(answer, 2);
        END IF;
        PERFORM pg_sleep(0.2);
    END LOOP;
    LOOP
        piece := mtm.ask('K' || length(report));
        EXIT WHEN piece IS NULL;
        report := report || piece;
    END LOOP;
    failure := report::json;
    IF failure->>'detail' <> '' AND failure->>'hint' <> '' THEN
        RAISE EXCEPTION USING ERRCODE = failure->>'code', MESSAGE = failure->>'msg', DETAIL = failure->>'detail', HINT = failure->>'hint';
    ELSIF failure->>'detail' <> '' THEN
        RAISE EXCEPTION USING ERRCODE = failure->>'code', MESSAGE = failure->>'msg', DETAIL = failure->>'detail';
    ELSIF failure->>'hint' <> '' THEN
        RAISE EXCEPTION USING ERRCODE = failure->>'code', MESSAGE = failure->>'msg', HINT = failure->>'hint';
    END IF;
    RAISE EXCEPTION USING ERRCODE = failure->>'code', MESSAGE = failure->>'msg';
END $$;

-- Begins with a long argument.
CREATE OR REPLACE FUNCTION mtm.carry_out(beginning text, argument text) RETURNS text
LANGUAGE plpgsql VOLATILE STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    words text := translate(encode(convert_to(argument, mtm.text_encoding()), 'base64'), E'\n', '');
BEGIN
    PERFORM mtm.ask('N' || substr(words, 1, 36));
    FOR i IN 1 .. length(words) / 36 LOOP
        PERFORM mtm.ask('P' || substr(words, 36 * i + 1, 36));
    END LOOP;
    RETURN mtm.carry_out(beginning);
END $$;

--- Copies the cluster's data to a new node, whose `mtmd` must be running, and returns the node's number when it has joined. Notices report
--- the progress. Only superusers and members of `mtm_admin` may call it, on any existing node.
---
--- The DETAIL of a refusal gives its reason. If the statement is cancelled or its session is lost, `mtmd` undoes the work after 10 s.
CREATE OR REPLACE FUNCTION mtm.add_node(node text) RETURNS int
LANGUAGE sql VOLATILE STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT mtm.carry_out('a', node)::int $$;

--- Removes a node permanently, whether it is running or not. A majority must be online. Only superusers and members of `mtm_admin` may call
--- it, on any node that stays. A dropped node refuses clients, and can return only with a [fresh
--- copy](fresh-copy.md#give-a-node-a-fresh-copy).
CREATE OR REPLACE FUNCTION mtm.drop_node(node_id int) RETURNS void
LANGUAGE plpgsql VOLATILE STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    warning text := mtm.carry_out('d' || node_id);
BEGIN
    IF warning <> '' THEN
        RAISE WARNING '%', warning;
    END IF;
END $$;

-- The query runs as its user on all nodes, which is why it is not granted.
--- Runs a query on all nodes, and returns whether they produce the same rows, in any order. A `WARNING` shows a row that differs, or names
--- the unreachable nodes. Only superusers may call it. `mtmctl verify` compares whole databases.
---
--- If it finds a difference, all nodes pause their commits for a few milliseconds and compare again, so that transactions in progress do
--- not count. It fails with `55000` if there is never a moment at which no node is committing.
CREATE OR REPLACE FUNCTION mtm.check_query(query_text text) RETURNS boolean
LANGUAGE plpgsql VOLATILE STRICT AS $$
DECLARE
    answer pg_catalog.text;
BEGIN
    answer := mtm.carry_out('q',
        pg_catalog.json_build_object('query', query_text, 'search_path', pg_catalog.current_setting('search_path'), 'user', session_user)::pg_catalog.text);
    IF pg_catalog.length(answer) OPERATOR(pg_catalog.>) 1 THEN
        RAISE WARNING '%', pg_catalog.substr(answer, 2);
    END IF;
    RETURN pg_catalog.left(answer, 1) OPERATOR(pg_catalog.=) 't';
END $$;
