package gateway

import (
	"io"
	"net"
	"testing"
	"time"

	"mtm/sql/gateway/hba"
	"mtm/sql/gateway/internal/login"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"
)

// stall begins a login, and never answers PostgreSQL's request for a password.
func stall(t *testing.T, h *harness, application string) *raw {
	r := dialRaw(t, h.addr)
	require.NoError(t, r.SetDeadline(time.Now().Add(time.Minute)))
	r.send(&pgproto3.StartupMessage{
		ProtocolVersion: pgproto3.ProtocolVersion30,
		Parameters:      map[string]string{"user": "scrammer", "database": "postgres", "application_name": application},
	})
	return r
}

func requireClosed(t *testing.T, conn net.Conn) {
	t.Helper()
	require.NoError(t, conn.SetDeadline(time.Now().Add(30*time.Second)))
	_, err := io.ReadAll(conn)
	require.NoError(t, err)
}

func TestOperatorAndCancelPassTheLimit(t *testing.T) {
	h := startWith(t, hba.Access{MaxClients: 1})
	h.run(t, `do $$ begin if to_regrole('mtm_admin') is null then create role mtm_admin; end if; end $$;
		create role ordinary login; create role on_call login in role mtm_admin`, "drop role ordinary, on_call")
	first, err := visitor{user: "postgres"}.connect(t, h)
	require.NoError(t, err)
	const claim = "application_name=mtm_admin"
	visitor{user: "postgres"}.expect(t, h, "53300")
	visitor{user: "ordinary", params: claim}.expect(t, h, "53300")

	ended := make(chan error, 1)
	go func() { ended <- first.Exec(bg, "select pg_sleep(60)").Close() }()
	require.Eventually(t, func() bool {
		return h.direct(t, "select count(*) from pg_stat_activity where wait_event = 'PgSleep'") == 1
	}, time.Minute, 5*time.Millisecond)
	require.NoError(t, first.CancelRequest(bg))
	require.Equal(t, "57014", code(<-ended))

	var impostors []*raw
	for range login.OperatorSlots {
		impostors = append(impostors, stall(t, h, login.AdminName))
		impostors[len(impostors)-1].until("AuthenticationSASL")
	}
	for _, user := range []string{"on_call", "scrammer", "postgres"} {
		_, err := visitor{user: user, params: claim}.connect(t, h)
		require.NoError(t, err, user)
	}
	for _, r := range impostors {
		requireClosed(t, r)
	}
	visitor{user: "postgres", params: claim}.expect(t, h, "53300")

	require.NoError(t, first.Close(bg))
	require.Eventually(t, func() bool {
		_, err := visitor{user: "ordinary"}.connect(t, h)
		return err == nil
	}, time.Minute, 5*time.Millisecond, "the slot is free again")
}

func TestPendingConnectionsDisplaceThoseOfTheBusiestAddress(t *testing.T) {
	h := startWith(t, hba.Access{MaxPending: 4})
	open, err := visitor{user: "postgres", from: 2}.connect(t, h)
	require.NoError(t, err)
	slow := dialRaw(t, h.addr) // the oldest, but the only one of its address
	require.NoError(t, slow.SetDeadline(time.Now().Add(time.Minute)))
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}}
	var silent []net.Conn
	for range 20 {
		conn, err := dialer.DialContext(bg, "tcp", h.addr)
		require.NoError(t, err)
		t.Cleanup(func() { _ = conn.Close() })
		silent = append(silent, conn)
	}
	pending := h.gate.Pending
	require.Eventually(t, func() bool { entered, _ := pending(); return entered == 22 }, time.Minute, 5*time.Millisecond)
	_, now := pending()
	require.Equal(t, 4, now)
	closed := make(chan struct{}, len(silent))
	for _, conn := range silent {
		go func() { _, _ = io.ReadAll(conn); closed <- struct{}{} }()
	}
	require.Eventually(t, func() bool { return len(closed) == len(silent)-3 }, 30*time.Second, 5*time.Millisecond)
	visitor{user: "scrammer", from: 3}.expect(t, h, "")
	slow.login()
	require.NoError(t, open.Ping(bg))
}

func TestStalledLoginsGiveWayToAnotherAddress(t *testing.T) {
	h := startWith(t, hba.Access{MaxClients: 2})
	var stalled []*raw
	for i := range 2 {
		stalled = append(stalled, stall(t, h, ""))
		stalled[i].until("AuthenticationSASL")
	}
	_, err := visitor{user: "scrammer", from: 2}.connect(t, h)
	require.NoError(t, err)
	requireClosed(t, stalled[0])
	visitor{user: "scrammer", from: 3}.expect(t, h, "53300") // one login in progress is no flood
}

func TestTimeToAuthenticateIsBounded(t *testing.T) {
	h := startWith(t, hba.Access{StartupTimeout: 2 * time.Second})
	silent, stalled := dialRaw(t, h.addr), stall(t, h, "")
	require.Contains(t, stalled.until("ErrorResponse"), "ErrorResponse 57014")
	requireClosed(t, stalled)
	requireClosed(t, silent)
}
