package schema

// This file is about what an earlier cluster has left in a database, for Install and its checks.

// earlierSteps is the FROM clause of the sequences, p, whose increment looks like the step of an earlier cluster: a dump taken on a direct
// connection has it. owned is true for those of serial and identity columns.
const earlierSteps = `pg_sequence p JOIN pg_class c ON c.oid = p.seqrelid AND c.relpersistence <> 't'
	CROSS JOIN LATERAL (SELECT EXISTS (SELECT FROM pg_depend d WHERE d.classid = 'pg_class'::regclass AND d.objid = p.seqrelid
		AND d.refclassid = 'pg_class'::regclass AND d.deptype IN ('a', 'i'))) o (owned)
	WHERE abs(p.seqincrement::numeric) IN (16, 256, 4096, 65536)`

// adoptStepsSQL keeps such a step from being multiplied again: the nodes' classes are put inside it. It runs before the sequences are adapted.
// Of a sequence that no column owns, a client may take as many values after each nextval as its increment says, so there it is not safe.
const adoptStepsSQL = `INSERT INTO mtm.sequences SELECT p.seqrelid, false, seqstart, seqincrement / 16,
	seqincrement, seqstart, seqmin, seqmax, seqincrement, seqstart, seqmin, seqmax, 'step' FROM ` + earlierSteps + ` AND owned`

// keepModesSQL notes what a plain PostgreSQL cannot express in the database's setting mtm.restored. restoreModesSQL applies that at the end of
// Install. It may put sequences into block mode, because a database with data becomes the only node of its cluster.
const (
	keepModesSQL = `DO $$ BEGIN EXECUTE format('ALTER DATABASE %I SET mtm.restored = %L', current_database(), json_build_object(
		'modes', (SELECT json_object_agg(seqid::regclass, mode) FROM mtm.sequences JOIN pg_sequence ON seqrelid = seqid),
		'off', (SELECT json_agg(c.oid::regclass) FROM pg_class c WHERE relkind = 'S' AND relpersistence <> 't'
			AND relnamespace <> 'mtm'::regnamespace AND c.oid NOT IN (SELECT seqid FROM mtm.sequences)),
		'local', (SELECT json_agg(relid) FROM mtm.local_tables JOIN pg_class c ON c.oid = relid),
		'settings', (SELECT json_object_agg(name, value) FROM mtm.cluster_settings WHERE name <> 'leader'))); END $$`

	keptModes = `(SELECT substr(c, length('mtm.restored=') + 1) FROM pg_db_role_setting s JOIN pg_database d ON d.oid = s.setdatabase, unnest(s.setconfig) c
		WHERE d.datname = current_database() AND s.setrole = 0 AND starts_with(c, 'mtm.restored='))`

	restoreModesSQL = `DO $$
	DECLARE
		kept jsonb := jsonb_strip_nulls(` + keptModes + `::jsonb);
		seq record;
	BEGIN
		IF kept IS NULL THEN
			RETURN;
		END IF;
		FOR seq IN SELECT p.seqrelid AS id, m.mode FROM pg_sequence p JOIN (SELECT * FROM jsonb_each_text(kept -> 'modes')
			UNION ALL SELECT jsonb_array_elements_text(kept -> 'off'), 'off') m (name, mode) ON p.seqrelid = to_regclass(m.name)
		LOOP
			PERFORM mtm.set_sequence(seq.id, false, 'off');
			IF seq.mode <> 'off' THEN
				PERFORM mtm.set_sequence(seq.id, seq.mode = 'block', seq.mode);
			END IF;
		END LOOP;
		PERFORM mtm.set_watches();
		PERFORM set_config('session_replication_role', 'replica', true);
		ALTER TABLE mtm.local_tables DISABLE TRIGGER b_make; -- its check of foreign keys needs all tables at once
		INSERT INTO mtm.local_tables SELECT to_regclass(name) FROM jsonb_array_elements_text(kept -> 'local') name WHERE to_regclass(name) IS NOT NULL;
		ALTER TABLE mtm.local_tables ENABLE ALWAYS TRIGGER b_make;
		PERFORM mtm.check_local(relid) FROM mtm.local_tables;
		PERFORM mtm.apply_setting(key || '=' || value) FROM jsonb_each_text(kept -> 'settings');
	END $$`

	forgetModesSQL = `DO $$ BEGIN
		IF ` + keptModes + ` IS NOT NULL THEN
			EXECUTE format('ALTER DATABASE %I RESET mtm.restored', current_database());
		END IF; END $$`
)

// removalFix is the advice for what a cluster has left in a database.
const removalFix = `If this server was restored from a backup: mtmctl finish-restore --url "CONNECTION STRING". ` +
	`To take it out of its cluster: mtmctl uninstall --url "CONNECTION STRING".`

// earlier warns of what may be an earlier cluster's and cannot be told from the user's own.
func (c *checker) earlier() {
	if c.f.Installed != 0 || c.f.ForeignSchema {
		return
	}
	c.warn("sequence_steps", len(c.f.EarlierSteps) == 0, list(c.f.EarlierSteps),
		"The increment of these sequences looks like the step of an earlier cluster. That of a serial or identity column is kept as the step; any other "+
			"is multiplied by 16. If the increment was 1 before: ALTER SEQUENCE … INCREMENT BY 1; If clients take a range of values after each nextval: "+
			"ALTER SEQUENCE … OWNED BY NONE;")
	if c.f.ReadOnly {
		c.warn("read_only_database", false, "the database has default_transaction_read_only = on",
			"Sessions of the gateway will be read-only too. If an earlier cluster left that setting: ALTER DATABASE … RESET default_transaction_read_only;")
	}
}
