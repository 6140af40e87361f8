-- mtmd changes each setting in a replicated transaction.
--- Has the settings of the whole cluster. Query it in the [main database](glossary.md#main-database). Only `mtmd` writes it: change the
--- settings with `mtmctl`.
---
--- @name A setting, such as [`cluster_locks`](locks.md#the-setting-cluster_locks) or `route`.
--- @value Its value. A setting without a row has its default: `off` for `cluster_locks`, `local` for `route`.
CREATE TABLE IF NOT EXISTS mtm.cluster_settings (
    name text PRIMARY KEY,
    value text NOT NULL
);
REVOKE ALL ON mtm.cluster_settings FROM public;
GRANT SELECT ON mtm.cluster_settings TO public;

-- Applies the message mtm.setting, whose content is name=value.
CREATE OR REPLACE FUNCTION mtm.apply_setting(content text) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    INSERT INTO mtm.cluster_settings VALUES (split_part(content, '=', 1), substr(content, strpos(content, '=') + 1))
    ON CONFLICT (name) DO UPDATE SET value = excluded.value
$$;

-- Changes a setting on all nodes if its value is still old (NULL: it has no row), and returns whether it was.
CREATE OR REPLACE FUNCTION mtm.change_setting(setting text, old text, new text) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF old IS NULL THEN
        INSERT INTO mtm.cluster_settings VALUES (setting, new) ON CONFLICT DO NOTHING;
    ELSE
        UPDATE mtm.cluster_settings SET value = new WHERE name = setting AND value = old;
    END IF;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    PERFORM mtm.say('mtm.setting', setting || '=' || new);
    RETURN true;
END $$;
