-- What administrators have the daemon do: mtm.add_node(), mtm.drop_node(), mtm.check_query(). Such a job takes longer than a request may: so
-- one request begins it, and others follow it. The daemon ends, and undoes, what nobody follows any more: a cancelled statement, a lost session.

CREATE OR REPLACE FUNCTION mtm.run_job(kind text, argument jsonb) RETURNS text
LANGUAGE plpgsql VOLATILE STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    progress json;
    said text := '';
BEGIN
    PERFORM mtm.ask(kind, argument);
    LOOP
        progress := mtm.ask('progress', NULL);
        IF (progress ->> 'done')::boolean THEN
            RETURN progress ->> 'text';
        ELSIF progress ->> 'text' <> said THEN
            said := progress ->> 'text';
            RAISE NOTICE '%', said;
        END IF;
        PERFORM pg_sleep(0.2);
    END LOOP;
END $$;

--- Copies the cluster's data to a new node, whose `mtmd` must be running, and returns the node's number when it has joined. Notices report
--- the progress. Only superusers and members of `mtm_admin` may call it, on any existing node.
---
--- The DETAIL of a refusal gives its reason. If the statement is cancelled or its session is lost, `mtmd` undoes the work after 10 s.
CREATE OR REPLACE FUNCTION mtm.add_node(node text) RETURNS int
LANGUAGE sql VOLATILE STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT mtm.run_job('add_node', to_jsonb(node))::int $$;

--- Removes a node permanently, whether it is running or not. A majority must be online. Only superusers and members of `mtm_admin` may call
--- it, on any node that stays. A dropped node refuses clients, and can return only with a [fresh
--- copy](fresh-copy.md#give-a-node-a-fresh-copy).
CREATE OR REPLACE FUNCTION mtm.drop_node(node_id int) RETURNS void
LANGUAGE plpgsql VOLATILE STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    warning text := mtm.run_job('drop_node', to_jsonb(node_id));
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
    answer := mtm.run_job('check_query',
        pg_catalog.jsonb_build_object('query', query_text, 'search_path', pg_catalog.current_setting('search_path'), 'user', session_user));
    IF pg_catalog.length(answer) OPERATOR(pg_catalog.>) 1 THEN
        RAISE WARNING '%', pg_catalog.substr(answer, 2);
    END IF;
    RETURN pg_catalog.left(answer, 1) OPERATOR(pg_catalog.=) 't';
END $$;
