package login

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/netip"
	"slices"
	"sync"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
)

// Two limits bound a gateway's connections. Clients that never authenticate can use neither limit to keep out the clients of another address.
//
//   - Access.MaxPending counts the connections that are not authenticated yet ("pending"). A new connection is never refused: it displaces the
//     oldest one of the address that has the most. So a cancel request, which needs one round trip, gets through.
//   - Access.MaxClients counts the connections that have sent a startup packet, since each costs a PostgreSQL process. At the limit, a new
//     connection takes the slot of a pending one whose address has more pending connections than its own. Otherwise only a client that claims to
//     be an operator gets a slot. That claim is checked after authentication, and until then a later claimant may displace the client.

// OperatorSlots is how many operators may still connect when Access.MaxClients is reached.
const OperatorSlots = 3

var (
	errTooManyClients = &mtm.Error{
		Code: "53300", Msg: "sorry, too many clients already", Detail: "The gateway has reached max_client_connections.",
		Hint: "Superusers and members of mtm_admin can still connect, with application_name=mtm_admin.",
	}
	errDisplaced = errors.New("closed to make room: too many connections are not authenticated yet")
)

// slotKind says how a connection counts against Access.MaxClients.
type slotKind uint8

const (
	noSlot slotKind = iota
	clientSlot
	operatorSlot
)

// limits counts a gateway's connections against Access.MaxPending and Access.MaxClients. The zero value is ready to use.
type limits struct {
	mu        sync.Mutex
	pending   map[netip.Addr][]*ticket // the unauthenticated connections of each address, oldest first; no list is empty
	npending  int
	clients   int
	operators []*ticket // the connections in the extra slots that operators get beyond MaxClients, oldest first
	serial    uint64
}

// ticket records how one connection counts against the gateway's connection limits. limits.mu guards its fields.
type ticket struct {
	limits    *limits
	conn      io.Closer
	addr      netip.Addr
	serial    uint64
	slot      slotKind
	pending   bool
	displaced bool
}

// enter counts a new connection as not yet authenticated. At the limit, it first closes the oldest such connection of the address that has the
// most.
func (l *limits) enter(conn io.Closer, addr netip.Addr, limit int) *ticket {
	l.mu.Lock()
	defer l.mu.Unlock()
	if limit > 0 && l.npending >= limit {
		var most []*ticket
		for _, list := range l.pending {
			if len(list) > len(most) || len(list) == len(most) && list[0].serial < most[0].serial {
				most = list
			}
		}
		most[0].displace()
	}
	if l.pending == nil {
		l.pending = map[netip.Addr][]*ticket{}
	}
	l.serial++
	t := &ticket{limits: l, conn: conn, addr: addr, serial: l.serial, pending: true}
	l.pending[addr] = append(l.pending[addr], t)
	l.npending++
	return t
}

// move counts an unauthenticated connection under addr from now on, after a load balancer has named the real client.
func (t *ticket) move(addr netip.Addr) {
	l := t.limits
	l.mu.Lock()
	defer l.mu.Unlock()
	if !t.pending {
		return
	}
	t.dropPending()
	at, _ := slices.BinarySearchFunc(l.pending[addr], t, func(a, b *ticket) int { return cmp.Compare(a.serial, b.serial) })
	t.addr, t.pending, l.pending[addr] = addr, true, slices.Insert(l.pending[addr], at, t)
	l.npending++
}

// takeSlot counts the connection against limit, after its startup packet has arrived. The result noSlot means that the client must be refused.
func (t *ticket) takeSlot(limit int, claimsOperator bool) slotKind {
	l := t.limits
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case t.displaced:
	case limit == 0 || l.clients < limit || l.clients == limit && l.freeSlotFor(t):
		t.slot = clientSlot
		l.clients++
	case claimsOperator:
		if len(l.operators) >= OperatorSlots {
			i := slices.IndexFunc(l.operators, func(other *ticket) bool { return other.pending })
			if i < 0 {
				return noSlot
			}
			l.operators[i].displace()
		}
		t.slot = operatorSlot
		l.operators = append(l.operators, t)
	}
	return t.slot
}

// freeSlotFor frees a client slot for t by closing an unauthenticated connection, and reports whether it found one. It picks the oldest slot
// holder of the address with the most unauthenticated connections, if that address has more than t's. The caller holds mu.
func (l *limits) freeSlotFor(t *ticket) bool {
	var victim *ticket
	most := len(l.pending[t.addr])
	for _, list := range l.pending {
		if len(list) <= most {
			continue
		}
		if i := slices.IndexFunc(list, func(other *ticket) bool { return other.slot == clientSlot }); i >= 0 {
			victim, most = list[i], len(list)
		}
	}
	if victim != nil {
		victim.displace()
	}
	return victim != nil
}

// settle stops counting the connection as unauthenticated, so that it can no longer be closed to make room for another.
func (t *ticket) settle() {
	t.limits.mu.Lock()
	defer t.limits.mu.Unlock()
	t.dropPending()
}

// state returns which kind of slot the connection has under the limit on clients (none, ordinary or an operator's), and whether the gateway has
// closed the connection to make room for another.
func (t *ticket) state() (slot slotKind, displaced bool) {
	t.limits.mu.Lock()
	defer t.limits.mu.Unlock()
	return t.slot, t.displaced
}

// release removes the connection from all counts, when it ends.
func (t *ticket) release() {
	t.limits.mu.Lock()
	defer t.limits.mu.Unlock()
	t.dropPending()
	t.dropSlot()
}

// displace closes the connection to make room for another. t.conn is the socket beneath TLS, so closing it does not block. The caller holds
// limits.mu, as do the callers of dropPending and dropSlot.
func (t *ticket) displace() {
	t.displaced = true
	t.dropPending()
	t.dropSlot()
	_ = t.conn.Close()
}

func (t *ticket) dropPending() {
	if !t.pending {
		return
	}
	l := t.limits
	t.pending = false
	l.npending--
	if l.pending[t.addr] = t.removeFrom(l.pending[t.addr]); len(l.pending[t.addr]) == 0 {
		delete(l.pending, t.addr)
	}
}

func (t *ticket) dropSlot() {
	switch t.slot {
	case clientSlot:
		t.limits.clients--
	case operatorSlot:
		t.limits.operators = t.removeFrom(t.limits.operators)
	}
	t.slot = noSlot
}

func (t *ticket) removeFrom(list []*ticket) []*ticket {
	return slices.DeleteFunc(list, func(other *ticket) bool { return other == t })
}

// operatorSQL says whether role $1 is a superuser or a member of role $2, which may not exist.
const operatorSQL = `SELECT EXISTS (SELECT FROM pg_roles u WHERE u.rolname = $1::text::name
	AND (u.rolsuper OR pg_has_role(u.oid, to_regrole($2)::oid, 'MEMBER')))`

// confirmSlot refuses an authenticated client that got one of the extra connection slots for operators, but whose role turns out to be no operator's.
func (g *Gate) confirmSlot(ctx context.Context, a *Login) *mtm.Error {
	if slot, _ := a.ticket.state(); slot != operatorSlot {
		return nil
	}
	operator := false
	err := g.Own.Use(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		return conn.QueryRow(ctx, operatorSQL, a.who.User, AdminName).Scan(&operator)
	})
	switch {
	case err != nil:
		return g.cannotLookUp("the client's roles", err)
	case !operator:
		return errTooManyClients
	}
	return nil
}

// Pending returns how many connections have arrived in total, and how many are currently not authenticated.
func (g *Gate) Pending() (arrived uint64, now int) {
	g.limits.mu.Lock()
	defer g.limits.mu.Unlock()
	return g.limits.serial, g.limits.npending
}
