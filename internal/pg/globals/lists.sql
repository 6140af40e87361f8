-- A block of PL/pgSQL that finds which settings among some facts are lists of names, but were not taken apart. SET would make one item of
-- their text. No catalog tells, but only in such a list does an empty string become "". An extension cannot define one.
DECLARE
    lists text[] := '{}';
    one text;
BEGIN
    FOR one IN SELECT DISTINCT name FROM jsonb_to_recordset(:facts) f (kind text, name text)
        WHERE kind = 'setting' AND name ~ '^[a-z_]+$' AND name <> ALL (:split)
    LOOP
        BEGIN
            EXECUTE format('SET LOCAL %I = %L', one, '');
            lists := lists || CASE current_setting(one) WHEN '""' THEN ARRAY[one] END;
            RAISE SQLSTATE 'MTM00'; -- which undoes the SET
        EXCEPTION WHEN OTHERS THEN
            NULL;
        END;
    END LOOP;
    :result;
END
