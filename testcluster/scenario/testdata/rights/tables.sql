-- For TestTripwire: alice's tables. A paragraph with a list of names runs for each of them, in the place of :t.
-- The test runs this file twice: before there is a cluster, and through a gateway with other schemas.

-- alice
CREATE TABLE own.parent (id int PRIMARY KEY);
CREATE INDEX ON own.parent ((id + probe.at('parent')));
INSERT INTO own.parent VALUES (1), (2);

-- alice: plain forced revoked keyless searching unlogged
CREATE TABLE own.:t (id int NOT NULL, v int DEFAULT probe.at('default') CHECK (v + probe.at('check') >= 0), p int DEFAULT 1 REFERENCES own.parent,
    n serial, k probe.pair NOT NULL DEFAULT '(1,default_constant)', tags probe.tag[] DEFAULT '{row}' CHECK (tags <> '{check_constant}'),
    r probe.tags DEFAULT '[row,row]', s probe.span DEFAULT '[1,2)', c probe.color DEFAULT '1', d probe.checked, pad text,
    g int GENERATED ALWAYS AS (id + probe.at('generated') * cardinality('{generated_constant}'::probe.tag[])) STORED);
CREATE INDEX ON own.:t ((v + probe.at('index') + probe.defaulted())) WHERE v > probe.at('predicate') AND tags <> '{predicate_constant}'
    AND k <> '(1,composite_constant)'::probe.pair AND r <> '[range_constant,range_constant]';
CREATE INDEX ON own.:t ((tags || '{index_constant}'));
CREATE STATISTICS own.:t_statistics ON (v + probe.at('statistics')), (tags || '{statistics_constant}') FROM own.:t;

-- alice
ALTER TABLE own.plain ADD PRIMARY KEY (id), ADD EXCLUDE ((probe.last(id)) WITH =) DEFERRABLE INITIALLY DEFERRED;
CREATE INDEX ON own.plain (v probe.ops);
CREATE INDEX ON own.plain USING gist (s);
CREATE TRIGGER fire AFTER UPDATE ON own.plain FOR EACH ROW WHEN (new.v > probe.at('when') AND new.tags <> '{when_constant}') EXECUTE FUNCTION probe.fire();
CREATE RULE also AS ON DELETE TO own.plain WHERE old.v > probe.at('rule') AND old.tags <> '{rule_constant}'
    DO ALSO SELECT probe.at('action'), '{action_constant}'::probe.tag[];
CREATE VIEW own.seen AS SELECT id, v + probe.at('view') AS v FROM own.plain WHERE tags <> '{view_constant}';
CREATE MATERIALIZED VIEW own.summary AS SELECT probe.total(v) AS total, '{summary_constant}'::probe.tag[] AS tags FROM own.plain;
CREATE INDEX ON own.summary ((total + probe.at('summary'))) WHERE tags <> '{predicate_constant}';

-- alice
ALTER TABLE own.forced ADD PRIMARY KEY (k, id), ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY policy ON own.forced USING (v >= probe.at('using') AND tags <> '{using_constant}')
    WITH CHECK (v >= probe.at('with_check') AND tags <> '{with_check_constant}');

-- alice
-- Privileges on all columns let her work with the table, but do not count as privileges on the table.
ALTER TABLE own.revoked ADD PRIMARY KEY (tags, r, id);
REVOKE SELECT, INSERT, UPDATE ON own.revoked FROM alice;
GRANT ALL (id, v, p, n, k, tags, r, s, c, d, pad, g) ON own.revoked TO alice;

-- alice
-- From version 17 on, PostgreSQL builds an index without the search_path.
ALTER TABLE own.searching ADD PRIMARY KEY (id), ADD found int GENERATED ALWAYS AS (id + probe.searching()) STORED;
DO $$ BEGIN
    IF current_setting('server_version_num')::int < 170000 THEN
        CREATE INDEX ON own.searching ((v + probe.searching())) WHERE tags <> '{predicate_constant}';
    END IF;
END $$;
CREATE STATISTICS own.searched ON (v + probe.searching()) FROM own.searching;
ALTER TABLE own.unlogged SET UNLOGGED;

-- alice
-- The second partition is in a schema that she may not use.
CREATE TABLE own.parts (id int, v int, tags probe.tag[] DEFAULT '{row}') PARTITION BY RANGE ((id % 2 + probe.at('partition_key')) probe.ops);
CREATE TABLE own.even PARTITION OF own.parts FOR VALUES FROM (0) TO (1) PARTITION BY LIST ((tags || '{key_constant}'));
CREATE TABLE own.listed PARTITION OF own.even FOR VALUES IN ('{row,key_constant}', '{bound_constant}');
CREATE TABLE closed.odd PARTITION OF own.parts DEFAULT;
CREATE INDEX ON own.parts (id) WHERE tags <> '{predicate_constant}';
REVOKE USAGE ON SCHEMA closed FROM alice;
