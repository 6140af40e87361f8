package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"

	"mtm/internal/testutil/releases"
)

// storedSQL gives the statements that restore the rows of users' tables, and then each sequence's definition, position and rows in schema mtm.
// Only a sequence's name stands for its OID.
const storedSQL = `
	SELECT 'SET session_replication_role = replica;';
	SELECT format('INSERT INTO %s VALUES %s;', oid::regclass, (xpath('//v/text()', query_to_xml(
			format('SELECT string_agg(t::text, '', '') AS v FROM %s t', oid::regclass), false, false, '')))[1])
		FROM pg_class WHERE relnamespace = 'public'::regnamespace AND relkind = 'r' AND pg_relation_size(oid) > 0 AND relname <> 'items';
	SELECT 'DELETE FROM mtm.sequences; DELETE FROM mtm.blocks;';
	SELECT format('INSERT INTO %s SELECT * FROM jsonb_populate_record(NULL::%1$s, %L::jsonb || jsonb_build_object(''seqid'', %L::regclass::oid));',
			rel, fields - 'seqid', seqid::regclass)
		FROM (SELECT 'mtm.sequences', seqid, to_jsonb(s) FROM mtm.sequences s UNION ALL SELECT 'mtm.blocks', seqid, to_jsonb(b) FROM mtm.blocks b) x (rel, seqid, fields);
	SELECT format('UPDATE pg_sequence SET (seqstart, seqincrement, seqmin, seqmax, seqcache, seqcycle) = (%s, %s, %s, %s, %s, %L) WHERE seqrelid = %L::regclass;',
			seqstart, seqincrement, seqmin, seqmax, seqcache, seqcycle, seqrelid::regclass) FROM pg_sequence;
	SELECT format('SELECT setval(%L, %s);', seqrelid::regclass, (xpath('//v/text()', query_to_xml(
			format('SELECT last_value || '', '' || is_called AS v FROM %s', seqrelid::regclass), false, false, '')))[1]) FROM pg_sequence`

func (m *maker) saveRows(ctx context.Context) error {
	stored, err := execute(ctx, m.direct(1, mainDatabase), storedSQL)
	if err != nil {
		return err
	}
	var items string
	for _, database := range m.databases() {
		lines, err := execute(ctx, m.direct(1, database), "SELECT id || ' ' || md5(body) FROM items ORDER BY id")
		if err != nil {
			return err
		}
		items += lines
	}
	return errors.Join(m.save(releases.StoredSQL, stored), m.save(releases.Items, items))
}

// saveDirectories kills the cluster, and keeps the data_dir of node 1 and of the referee, with what each has last said of itself.
func (m *maker) saveDirectories(ctx context.Context) error {
	node, errNode := m.cluster.Status(ctx, 1)
	referee, errReferee := m.cluster.RefereeStatus(ctx)
	if err := errors.Join(errNode, errReferee, m.cluster.KillAll(ctx)); err != nil {
		return err
	}
	return errors.Join(
		m.save(releases.NodeStatus, string(node.Raw)), m.save(releases.RefereeStatus, string(referee.Raw)),
		os.CopyFS(m.path(releases.DataDir), os.DirFS(m.dataDir("node1"))), os.CopyFS(m.path(releases.RefereeDir), os.DirFS(m.dataDir("referee"))))
}

// dataDir takes the name of a node's directory in the cluster.
func (m *maker) dataDir(name string) string { return filepath.Join(m.cluster.Dir(), name, "mtmd") }
