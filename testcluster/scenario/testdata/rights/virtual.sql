-- For TestTripwire, from PostgreSQL 18 on. A virtual column may use no function or type of a user, but the rest of its table may.

-- alice: virtual virtual_keyless
CREATE TABLE own.:t (id int NOT NULL, v int, tags probe.tag[] DEFAULT '{row}', twice int GENERATED ALWAYS AS (v * 2) VIRTUAL);
CREATE INDEX ON own.:t ((v + probe.at('virtual'))) WHERE tags <> '{predicate_constant}';
GRANT ALL ON own.:t TO bob;

-- alice
ALTER TABLE own.virtual ADD PRIMARY KEY (id);
