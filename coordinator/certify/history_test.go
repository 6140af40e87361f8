package certify

import (
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

// txn reads and writes the tables that the letters name. Its sequence number is also its age.
func txn(origin mtm.NodeID, seq uint64, reads, writes string) Transaction {
	return Transaction{GID: mtm.GID{Origin: origin, Gen: 1, Seq: seq}, Age: seq, Access: mtm.Access{Reads: tables(reads), Writes: tables(writes)}}
}

func tables(letters string) (names []mtm.TableName) {
	for _, letter := range letters {
		names = append(names, mtm.TableName{Schema: "public", Name: string(letter)})
	}
	return names
}

func commitRemote(t *testing.T, h *History, r Transaction) {
	victims, refusal := h.Arrive(r)
	require.Empty(t, victims)
	require.Nil(t, refusal)
	h.Decided(r.GID, true)
	h.Finished(r.GID)
}

// conflicts registers a transaction, and rolls it back.
func conflicts(h *History, since Mark, reads, writes string) bool {
	l := txn(1, 1<<30, reads, writes)
	_, found := h.Register(l, since)
	h.Decided(l.GID, false)
	return found
}

func TestOnlyConcurrentReadsAndWritesConflict(t *testing.T) {
	var h History
	before, r := h.Mark(), txn(2, 1, "a", "b")
	commitRemote(t, &h, r)
	c, _ := h.Register(txn(1, 2, "b", "c"), before)
	require.Equal(t, Conflict{With: r.GID, Table: tables("b")[0]}, c)
	require.True(t, conflicts(&h, before, "c", "a"))
	require.False(t, conflicts(&h, before, "a", "b"))
	require.False(t, conflicts(&h, h.Mark(), "ab", "ab"))
}

func TestOlderTransactionWinsOnArrival(t *testing.T) {
	var h History
	l := txn(1, 5, "a", "a")
	h.Register(l, h.Mark())
	_, refusal := h.Arrive(txn(2, 6, "a", "b"))
	require.Equal(t, l.GID, refusal.With)
	require.False(t, conflicts(&h, h.Mark(), "b", ""), "what was refused is forgotten")

	older := txn(3, 4, "a", "b")
	victims, refusal := h.Arrive(older)
	require.Nil(t, refusal)
	require.Equal(t, []Victim{{l.GID, Conflict{With: older.GID, Table: tables("a")[0]}}}, victims)
	require.True(t, conflicts(&h, h.Mark(), "b", ""))
	h.Decided(older.GID, false)
	require.False(t, conflicts(&h, 0, "b", ""), "so is what was aborted")
}

func TestUnknownTransactionsConflictWithAll(t *testing.T) {
	for name, happen := range map[string]func(*History){
		"recovered": (*History).Recovered,
		"renamed":   func(h *History) { commitRemote(t, h, txn(2, 1, "a", "a")); h.Renamed() },
		"unnamed": func(h *History) {
			commitRemote(t, h, Transaction{Access: mtm.Access{Writes: []mtm.TableName{{}}}})
		},
		"inherited": func(h *History) {
			gid := mtm.GID{Origin: 2, Gen: 1, Seq: 1}
			h.Inherit(gid)
			require.True(t, conflicts(h, h.Mark(), "z", "z"))
			h.Decided(gid, true)
			h.Finished(gid)
		},
		"too many tables": func(h *History) {
			commitRemote(t, h, txn(2, 1, "", "z"))
			for i := range uint64(2 * maxTables) {
				commitRemote(t, h, Transaction{Access: mtm.Access{Writes: []mtm.TableName{{Name: strconv.FormatUint(i, 10)}}}})
			}
			require.LessOrEqual(t, len(h.committed.writes.tables), maxTables)
		},
	} {
		var h History
		happen(&h)
		require.True(t, conflicts(&h, 0, "z", "z"), name)
		require.False(t, conflicts(&h, h.Mark(), "z", "z"), name)
	}
}

func TestOneNodeAloneHasNoConflicts(t *testing.T) {
	var h History
	for seq := range uint64(3) {
		l := txn(1, seq, "a", "a")
		_, found := h.Register(l, 0)
		require.False(t, found)
		h.Decided(l.GID, true)
		h.Renamed()
		h.Finished(txn(1, seq-1, "", "").GID)
	}
}

func TestPendingTransactionsConflictUnlessHarmless(t *testing.T) {
	var h History
	blocks := func(pending Transaction) bool {
		l := txn(1, 1<<30, "z", "z")
		l.Pending = []mtm.GID{pending.GID}
		_, found := h.Register(l, h.Mark())
		h.Decided(l.GID, false)
		return found
	}
	announce := func(u Transaction) {
		h.MayAnnounce(u.GID)
		h.Decided(u.GID, true)
		h.Finished(u.GID)
	}
	lower, own, other := txn(2, 1, "", ""), txn(1, 2, "a", "a"), txn(2, 3, "b", "b")
	require.True(t, blocks(lower), "it is unknown")
	announce(lower)
	h.Register(own, h.Mark())
	announce(own)
	require.False(t, blocks(own))
	h.Arrive(other)
	announce(other)
	require.True(t, blocks(other))
	require.True(t, blocks(own), "it was overtaken")
	for seq := range uint64(3 * maxAnnouncements) {
		announce(txn(3, seq, "", ""))
		require.False(t, blocks(lower))
	}
	require.LessOrEqual(t, len(h.announced.recent)+len(h.announced.older), 2*maxAnnouncements)
}
