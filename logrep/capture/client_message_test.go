package capture

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/internal/testutil/testsize"
	"mtm/logrep/internal/pgtest"
	"mtm/logrep/internal/postgres"
)

func emitted(content string) string {
	return "SELECT pg_logical_emit_message(true, 'outbox', '" + content + "')"
}

// consumer makes a slot on the member, and gives what reads the clients' messages that were committed since the last call.
func (p *pair) consumer() func() []string {
	slot := p.B.Cfg.Slot + "_2" // dropped with the node
	p.B.Exec("CREATE PUBLICATION nothing")
	p.B.Exec("SELECT pg_create_logical_replication_slot('" + slot + "', 'pgoutput')")
	return func() []string {
		p.B.Exec(postgres.FlushWAL)
		// Behind the type, the flags and the LSN come the prefix, the length and the content.
		return p.B.Rows("SELECT encode(substr(m, 1, position('\\x00' IN m) - 1) || ':'::bytea || substr(m, position('\\x00' IN m) + 5), 'escape') " +
			"FROM pg_logical_slot_get_binary_changes('" + slot + "', NULL, NULL, 'proto_version', '1', 'publication_names', 'nothing', 'messages', 'on'), " +
			"substr(data, 11) m WHERE get_byte(data, 0) = ascii('M') AND substr(m, 1, 9) <> 'mtm.flush'")
	}
}

func TestClientMessagesTravelOnce(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (v text)")
	read := p.consumer()
	p.Commit(emitted("one"), "INSERT INTO t VALUES ('a')", `SELECT pg_logical_emit_message(true, '', '\x00ff27'::bytea)`,
		"SELECT pg_logical_emit_message(false, 'outbox', 'not transactional'), pg_logical_emit_message(true, 'mtm.message', 'reserved')",
		"SELECT pg_logical_emit_message(true, 'mtm_mine', '')")
	require.Equal(t, []string{"|outbox:one", `|:\000\377'`, "|mtm_mine:"}, read())

	c := p.Commit(emitted("alone"))
	require.False(t, c.Payload.Has(mtm.PayloadEmpty))
	require.Equal(t, []string{"|outbox:alone"}, read())

	p.A.Exec(emitted("on a direct connection"))
	r, sink := p.Recovery()
	first, second := p.Committed(emitted("first"), "INSERT INTO t VALUES ('b')"), p.Committed(emitted("second"))
	r.Apply(first.GID, 1, first.Payload)
	sink.Reach(1)
	r.Apply(second.GID, 2, second.Payload)
	sink.Reach(2)
	require.Equal(t, []string{"|outbox:first", "|outbox:second"}, read())
	require.Empty(t, p.Sink.Incidents)
}

// stream waits until PostgreSQL has streamed what the origin's open transaction has written.
func (p *pair) stream() {
	end, err := flushedWAL(p.T.Context(), p.A.Session())
	require.NoError(p.T, err)
	pgtest.Until(p.T, "it is streamed", func() bool { seen, _ := p.capture.positions(); return seen >= end })
}

func TestMessagesRolledBackInAStreamedTransactionStayBehind(t *testing.T) {
	testsize.Long(t)
	p := newPair(t, "CREATE TABLE t (v text)")
	read := p.consumer()
	large := fmt.Sprintf("SELECT pg_logical_emit_message(true, 'outbox', repeat('x', %d))", mtm.OpenPad)
	for name, undone := range map[string]string{
		"before the rows": emitted("undone") + "; SELECT pg_logical_emit_message(true, 'mtm', 'wait=off'); " + streamed,
		"after the rows":  streamed + "; " + emitted("undone") + "; " + streamed,
		"without rows":    large,
		"released":        "SAVEPOINT inner_one; " + emitted("undone") + "; RELEASE inner_one; " + streamed,
		"none":            streamed,
	} {
		for _, held := range []bool{false, true} {
			gid := p.GID()
			p.A.Exec("BEGIN; " + emitted("kept") + "; SAVEPOINT s; " + undone)
			p.stream()
			p.A.Exec("ROLLBACK TO s; INSERT INTO t VALUES ('a'); " + emitted("last"))
			if held {
				p.A.Exec(hold(gid))
				p.capture.ExpectOpen(gid)
			} else {
				p.A.Exec(gid.SQL("PREPARE TRANSACTION"))
			}
			c := p.Next(gid)
			require.False(t, c.Payload.Has(mtm.PayloadWaitLocal), name)
			require.Nil(t, p.Apply(c))
			if held {
				p.A.Exec("COMMIT")
			}
			p.Finish(gid, true)
			require.Equal(t, []string{"|outbox:kept", "|outbox:last"}, read(), name)
		}
	}
	require.Equal(t, 10, p.Same("t"))
}

func TestAMessageThatOlderRowsFollowIsNotDecodedAgain(t *testing.T) {
	const older, younger = 1<<32 - 1, 7 // the ids wrap around
	var m streamedMessages
	m.abort(5)
	m.add()
	m.change(younger)
	m.change(older)
	m.endChunk()
	m.abort(younger)
	require.False(t, m.doubtful || m.unproven)
	m.abort(older)
	require.True(t, m.doubtful)
}

func TestOnlyTheLastNoteIsAWitness(t *testing.T) {
	var m streamedMessages
	m.add()
	m.note(1)
	m.endChunk()
	require.False(t, m.unproven)
	m.note(2)
	require.True(t, m.unproven)
}

func TestAStreamedTransactionLeavesNoStaleRelation(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (v text); CREATE TABLE u (id int PRIMARY KEY)")
	long, gid := p.A.Session(), p.GID()
	require.NoError(t, postgres.Run(t.Context(), long, "BEGIN; INSERT INTO t VALUES ('a'); SAVEPOINT s; ALTER TABLE u ADD x int; INSERT INTO u VALUES (1, 1); "+streamed))
	p.stream()
	require.NoError(t, postgres.Run(t.Context(), long, "ROLLBACK TO s"))
	p.Commit("INSERT INTO u VALUES (2)")
	require.NoError(t, postgres.Run(t.Context(), long, gid.SQL("PREPARE TRANSACTION")))
	require.Nil(t, p.Apply(pgtest.Wait(t, p.Sink.Captures, "Captured")))
	p.Commit("INSERT INTO u VALUES (3)")
	p.Finish(gid, true)
	require.Equal(t, 3, p.Same("t", "u"))

	// Its schema can be renamed while a transaction writes to a table.
	p.Commit(pgtest.Text("CREATE SCHEMA early; CREATE TABLE early.w (id int PRIMARY KEY)")...)
	require.NoError(t, postgres.Run(t.Context(), long, "BEGIN; INSERT INTO early.w VALUES (1); "+streamed))
	p.stream()
	p.Commit(pgtest.Text("ALTER SCHEMA early RENAME TO late")...)
	p.Commit("INSERT INTO late.w VALUES (2)")
	gid = p.GID()
	require.NoError(t, postgres.Run(t.Context(), long, gid.SQL("PREPARE TRANSACTION")))
	pgtest.Wait(t, p.Sink.Captures, "Captured")
	p.Finish(gid, false)
	p.Commit("INSERT INTO late.w VALUES (3)")
	require.Equal(t, 2, p.Same("late.w"))
}
