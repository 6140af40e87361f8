-- For TestTripwire: the tables of other roles, and those that they share with alice.

-- alice
CREATE TABLE own.leaf (id int PRIMARY KEY, v int);
CREATE INDEX ON own.leaf ((v + probe.at('leaf')));
GRANT REFERENCES ON own.parent TO carol;
-- It has no expression, so mtm may take its short ways.
CREATE TABLE own.colored (id int, v int, c probe.color DEFAULT '1', tags probe.tag[] DEFAULT '{row}', PRIMARY KEY (tags, id));
CREATE TABLE own.pointing (id int PRIMARY KEY, v int, k probe.pair DEFAULT '(1,default_constant)', f int DEFAULT 1, FOREIGN KEY (k, f) REFERENCES own.forced);

-- carol
CREATE TABLE carol.parent (id int PRIMARY KEY);
CREATE INDEX ON carol.parent ((id + carol.at('carol_parent')));
INSERT INTO carol.parent VALUES (1), (2);
GRANT REFERENCES ON carol.parent TO alice;
CREATE TABLE carol.child (id int PRIMARY KEY, p int REFERENCES own.parent);
CREATE INDEX ON carol.child ((id + carol.at('carol_child')));

-- alice
CREATE TABLE own.child (id int PRIMARY KEY, v int, p int DEFAULT 1 REFERENCES carol.parent);
CREATE INDEX ON own.child ((v + probe.at('child')));

-- postgres
CREATE TABLE boss.parent (id int PRIMARY KEY);
INSERT INTO boss.parent VALUES (1), (2);
CREATE TABLE boss.typed (id int, v int, n serial, d probe.checked[] DEFAULT '{1}', k probe.pair DEFAULT '(1,row)', c probe.color DEFAULT '1', PRIMARY KEY (k, id));
CREATE INDEX ON boss.typed (v) WHERE k <> '(1,composite_constant)'::probe.pair;
CREATE TABLE boss.indexed (id int PRIMARY KEY, v int, n serial);
CREATE INDEX ON boss.indexed ((v + probe.at('boss_index')));
CREATE TABLE boss.classed (id int PRIMARY KEY, v int);
CREATE INDEX ON boss.classed (v probe.ops);
CREATE TABLE boss.parts (id int PRIMARY KEY, v int) PARTITION BY RANGE (id);
ALTER TABLE boss.parts ATTACH PARTITION own.leaf FOR VALUES FROM (0) TO (MAXVALUE);
CREATE FUNCTION boss.wrapping(v int) RETURNS int IMMUTABLE LANGUAGE sql AS $$ SELECT v + probe.now('by_name') $$;
CREATE FUNCTION boss.wrapping_twice(v int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN boss.wrapping(v); END';
CREATE TABLE boss.wrapped (id int PRIMARY KEY, v int, g int GENERATED ALWAYS AS (boss.wrapping_twice(id)) STORED);
CREATE INDEX ON boss.wrapped (boss.wrapping_twice(id));
CREATE TABLE boss.child (id int PRIMARY KEY, v int, p int DEFAULT 1 REFERENCES own.parent);
GRANT ALL ON ALL TABLES IN SCHEMA boss TO alice;
GRANT ALL ON ALL SEQUENCES IN SCHEMA boss TO alice;
CREATE EVENT TRIGGER event ON ddl_command_end WHEN TAG IN ('ALTER TABLE', 'CREATE VIEW', 'GRANT') EXECUTE FUNCTION probe.event();
