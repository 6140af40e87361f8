package capture

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/logrep/internal/pgtest"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/slots"
)

const (
	harm    = "ALTER PUBLICATION mtm SET (publish = 'insert')"
	restore = "ALTER PUBLICATION mtm SET (publish = 'insert, update, delete, truncate')"
	// Under harm, PostgreSQL sends only half of this.
	halved = "INSERT INTO t VALUES ('sent'); UPDATE t SET v = 'left out' WHERE v = 'sent'"
	table  = "CREATE TABLE t (v text); ALTER TABLE t REPLICA IDENTITY FULL"
)

// requireLossFirst waits for the report of a changed publication, which no delivery may precede.
func (o *origin) requireLossFirst() {
	o.T.Helper()
	pgtest.Until(o.T, "SlotLost", func() bool { return len(o.lost)+len(o.Sink.Captures) > 0 })
	require.Empty(o.T, o.Sink.Captures)
	require.ErrorIs(o.T, <-o.lost, errPublication)
}

// Nothing calls CheckPublication here, and it would find the publication intact.
func TestNothingIsDeliveredThatAChangedPublicationMayHaveCut(t *testing.T) {
	for name, end := range map[string]func(mtm.GID) string{
		"prepared":  func(gid mtm.GID) string { return gid.SQL("PREPARE TRANSACTION") },
		"streamed":  func(gid mtm.GID) string { return streamed + "; " + gid.SQL("PREPARE TRANSACTION") },
		"held open": hold,
	} {
		t.Run(name, func(t *testing.T) {
			o := newOrigin(t, table, nil)
			o.goesOn()
			client, gid := o.A.Session(), o.GID()
			o.capture.Rest(true) // so that the stream meets all of this at once
			o.A.Exec(harm)
			require.NoError(t, postgres.Run(t.Context(), client, "BEGIN; "+halved))
			o.A.Exec(restore)
			require.NoError(t, postgres.Run(t.Context(), client, end(gid)))
			o.capture.ExpectOpen(gid)
			o.capture.Rest(false)
			o.requireLossFirst()
			if name == "held open" {
				require.NoError(t, postgres.Run(t.Context(), client, "ROLLBACK"))
			} else {
				o.A.Exec(gid.SQL("ROLLBACK PREPARED"))
			}
			o.renewed()
		})
	}
}

// The slot begins after the harm, so its WAL does not show that. The restoration follows the transaction by more than the WAL reader reads ahead.
func TestAPublicationThatWasRestoredBeforeTheStreamStartedIsALoss(t *testing.T) {
	o := newIdleOrigin(t, table, nil)
	o.A.Exec(harm)
	require.NoError(t, slots.DropSlot(t.Context(), o.A.Cfg))
	_, err := slots.CreateSlot(t.Context(), o.A.Cfg)
	require.NoError(t, err)
	gid := o.begin(halved)
	o.A.Exec("SELECT pg_logical_emit_message(false, 'x', repeat('y', 3 << 20))")
	o.A.Exec(restore)
	o.Run(o.capture.Run)
	o.requireLossFirst()
	o.A.Exec(gid.SQL("ROLLBACK PREPARED"))
	o.renewed()
}

func TestAPublicationThatIsHarmedDuringARenewalIsAnotherLoss(t *testing.T) {
	o := newOrigin(t, table, nil)
	o.goesOn()
	o.A.Exec(harm)
	o.requireLossFirst()
	blocker := o.A.Session()
	require.NoError(t, postgres.Run(t.Context(), blocker, "BEGIN; SELECT pg_current_xact_id()"))
	first, done := o.capture.losses.current(), make(chan error, 1)
	go func() {
		_, err := o.capture.Renew(t.Context())
		for pgpool.SQLState(err) == mtm.CodeQueryCanceled { // on a slow machine an attempt may time out
			_, err = o.capture.Renew(t.Context())
		}
		done <- err
	}()
	pgtest.Until(t, "the new slot waits", func() bool {
		return len(o.A.Rows("SELECT FROM pg_locks WHERE locktype = 'transactionid' AND NOT granted")) > 0
	})
	require.NoError(t, postgres.Run(t.Context(), blocker, harm+"; COMMIT"))
	require.NoError(t, pgtest.Wait(t, done, "Renew"))
	require.Equal(t, first+1, o.capture.losses.current())
	require.NotEmpty(t, o.capture.losses.pending(), "it is reported before Renew returns")
	o.renewed()
}
