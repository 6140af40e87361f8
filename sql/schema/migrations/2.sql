-- mtm.version records which text of the functions was run last.

ALTER TABLE mtm.version ADD functions text NOT NULL DEFAULT '';
