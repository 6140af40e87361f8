package logrep_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/logrep/internal/pgtest"
)

func TestOnlyAChangedForeignKeyLocksItsParent(t *testing.T) {
	w := newSoleWorker(newPair(t, family, `ALTER TABLE child ADD v int;
		INSERT INTO child (id, p, k, c) SELECT g, 1, 'k2', '2' FROM generate_series(1, 9) g; INSERT INTO late SELECT g, 1 FROM generate_series(1, 9) g`))
	locked := func() string {
		return strings.Join(w.B.Rows("SELECT id FROM parent EXCEPT SELECT * FROM (SELECT id FROM parent FOR UPDATE SKIP LOCKED) free ORDER BY 1"), "")
	}
	for _, rows := range []string{" WHERE id = 1", ""} { // one statement for one row, and a set
		for _, c := range []struct {
			set   string
			locks string
		}{
			{"v = 1", ""}, {"id = -id", ""}, {"p = NULL, k = NULL", ""},
			{"p = 3", "|3"}, {"k = 'k4', c = '4', n = 5", "|4|5"}, {`m = 'o"k'`, "|11"},
		} {
			captured := w.Prepare("UPDATE child SET " + c.set + rows)
			w.prepare(captured)
			require.Equal(t, c.locks, locked(), c.set+rows)
			w.Finish(captured.GID, false)
		}

		// A transaction that is still prepared here has changed the key: the committed row does not tell whether the next one does.
		for _, c := range []struct {
			first, second string
			locks         string
		}{{"p = 3", "p = 1", "|1"}, {"v = 2", "v = 3", ""}} {
			first := w.Committed("UPDATE child SET " + c.first + rows)
			require.Nil(t, w.Apply(first))
			second := w.Prepare("UPDATE child SET " + c.second + rows)
			second.Payload.Flags |= mtm.PayloadEarly
			w.Applier.Apply(second.GID, 0, second.Payload)
			for pgtest.Wait(t, w.Sink.Blocks, "Blocked") != [2]mtm.GID{second.GID, first.GID} {
				continue
			}
			w.B.Exec(first.GID.SQL("COMMIT PREPARED"))
			require.Nil(t, pgtest.Wait(t, w.Sink.Applies, "Applied").Err)
			require.Equal(t, c.locks, locked(), c.second+rows)
			w.Finish(second.GID, true)
		}

		w.commit("INSERT INTO parent (id) VALUES (20)", "UPDATE late SET p = 20"+rows)
		w.Commit("UPDATE late SET p = 21"+rows, "INSERT INTO parent (id) VALUES (21)") // the parent comes last
		w.commit("UPDATE late SET p = 1", "DELETE FROM parent WHERE id >= 20")
		w.B.Exec("DELETE FROM parent WHERE id = 7")
		w.refuses(w.Prepare("UPDATE child SET p = 7"+rows), "child_p_fkey")
		w.B.Exec("INSERT INTO parent VALUES (7, 'k7', '7', NULL, 7)")
	}
	w.Same("parent", "child", "late")
}
