-- The runs of letters and digits in a text, in lower case and between blanks.
CREATE OR REPLACE FUNCTION mtm.words(source text) RETURNS text LANGUAGE sql IMMUTABLE
RETURN regexp_replace(' ' || lower(source COLLATE "C") || ' ', '[^a-z0-9_]+', ' ', 'g');

-- Whether a name may be among such words, or unknown ones. A long name may have been cut short. An operator is among any.
CREATE OR REPLACE FUNCTION mtm.is_among(name name, words text) RETURNS boolean LANGUAGE sql IMMUTABLE
RETURN words IS NULL OR strpos(words, rtrim(mtm.words(name)) || CASE WHEN octet_length(name) < 60 THEN ' ' ELSE '' END) > 0;

-- Words among which are all keywords and names of the running command; NULL: unknown. They serve only to skip what it cannot be about.
-- Unknown are a name with escapes, an SQL function's body, which the context lacks, and an extension's script, where neither text has the tag.
-- Pass the tag in a variable: the text of the call may be part of the context.
CREATE OR REPLACE FUNCTION mtm.command_words(tag text) RETURNS text LANGUAGE plpgsql SET lc_messages = 'C' AS $$
DECLARE
    tagged CONSTANT text := '% ' || replace(lower(tag), ' ', ' %') || ' %';
    sent text;
    words text;
BEGIN
    GET DIAGNOSTICS sent = PG_CONTEXT;
    words := mtm.words(sent);
    IF words NOT LIKE tagged THEN
        sent := concat(sent, ' ', current_query());
        words := mtm.words(sent);
    END IF;
    RETURN CASE WHEN strpos(sent, '&"') = 0 AND strpos(sent, 'SQL function "') = 0 AND words LIKE tagged THEN words END;
END $$;
