package programs

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// Each request obtains a lease from one pool, and Kea's triggers count it in one row. Each answer must have a global option that is
// stored in the database for all servers, which Kea knows only as the server with ID 1.
func TestKea(t *testing.T) {
	testcluster.Long(t)
	leases := new(sync.Map)
	trial{Program: Kea, administer: setGlobalOption, start: func(d *daemons) instance { return startKea(d, leases) }, requests: 50}.run(t)
}

const keaDomain = "mtm.test"

// setGlobalOption uses SQL, because Kea's commands for its configuration in a database are not free software.
func setGlobalOption(t *testing.T, s *Site) {
	_, err := output(s.command(t.Context(), "psql", "-c", fmt.Sprintf(`
		SELECT createAuditRevisionDHCP4(now(), 'all', 'global option set', false);
		INSERT INTO dhcp4_options (code, formatted_value, space, persistent, scope_id) VALUES (%d, '%s', 'dhcp4', true, 0);
		INSERT INTO dhcp4_options_server (option_id, server_id) SELECT option_id, id FROM dhcp4_options, dhcp4_server WHERE tag = 'all'`,
		optionDomain, keaDomain)))
	require.NoError(t, err)
}

// Kea answers only the relay, on loopback, and sends nothing to the addresses that it leases.
const keaConfiguration = `{"Dhcp4": {
	"server-tag": "node{node}",
	"interfaces-config": {"interfaces": ["lo/127.0.0.1"], "dhcp-socket-type": "udp"},
	"multi-threading": {"enable-multi-threading": true, "thread-pool-size": 4},
	"lease-database": {database},
	"config-control": {"config-databases": [{database}]},
	"hooks-libraries": [{"library": "{hook}"}],
	"valid-lifetime": 86400,
	"subnet4": [{"id": 1, "subnet": "10.0.0.0/8", "pools": [{"pool": "10.1.0.0/16"}], "relay": {"ip-addresses": ["127.0.0.1"]}}],
	"loggers": [{"name": "kea-dhcp4", "severity": "WARN", "output_options": [{"output": "stderr"}]}]
}}`

type kea struct {
	port   string
	leases *sync.Map // the address that each request has obtained from either instance
}

func startKea(d *daemons, leases *sync.Map) instance {
	k := kea{d.freePort(), leases}
	d.configure("kea.json", keaConfiguration, "{hook}", d.files("usr/lib/*/kea/hooks/libdhcp_pgsql_cb.so"), "{database}",
		fmt.Sprintf(`{"type": "postgresql", "host": %q, "port": %s, "name": %[3]q, "user": %[3]q}`, d.host, d.port, d.Database()))
	pids := d.t.TempDir()
	d.launch("env", "KEA_PIDFILE_DIR="+pids, "KEA_LOCKFILE_DIR="+pids, d.files("usr/sbin/kea-dhcp4"), "-c", "kea.json", "-p", k.port)
	await(d.t, "Kea", func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, patience/60)
		defer cancel()
		_, err := k.exchange(ctx, 0, dhcpDiscover, netip.Addr{})
		return err
	})
	return k
}

func (kea) prepare(*testing.T) {}

// write begins anew after a refusal, as DHCP requires: both instances may offer the same free address, also with one server.
func (k kea) write(ctx context.Context, n int) error {
	for {
		offer, err := k.exchange(ctx, n, dhcpDiscover, netip.Addr{})
		if err != nil {
			return err
		}
		answer, err := k.exchange(ctx, n, dhcpRequest, offer.address)
		if err != nil {
			return err
		}
		if answer.is(dhcpAck) {
			k.leases.Store(n, answer.address)
			return nil
		}
	}
}

func (k kea) check(t *testing.T, acknowledged []int) {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	holders := map[netip.Addr]int{}
	for _, n := range acknowledged {
		offer, err := k.exchange(ctx, n, dhcpDiscover, netip.Addr{})
		require.NoError(t, err)
		leased, _ := k.leases.Load(n)
		require.Equal(t, leased, offer.address, "the lease of client %d", n)
		require.Zero(t, holders[offer.address], "another client has the address of client %d", n)
		holders[offer.address] = n
		require.Equal(t, keaDomain, string(offer.options[optionDomain]), "the global option")
	}
}

// From RFC 2131 and 2132.
const (
	dhcpDiscover, dhcpRequest, dhcpAck = 1, 3, 5

	optionDomain, optionAddress, optionType, optionServer, optionRelay, optionEnd = 15, 50, 53, 54, 82, 255

	relaySourcePort = 19  // RFC 8357: the answer goes to the port that has asked
	optionsOffset   = 240 // after the fixed fields and the magic cookie
)

type dhcpAnswer struct {
	address netip.Addr
	options map[byte][]byte
}

func (a dhcpAnswer) is(kind byte) bool { return bytes.Equal(a.options[optionType], []byte{kind}) }

// exchange relays one message of client n. It never sends it again, so a message that Kea drops is a failure.
func (k kea) exchange(ctx context.Context, n int, kind byte, wanted netip.Addr) (dhcpAnswer, error) {
	message := make([]byte, optionsOffset)
	copy(message, []byte{1, 1, 6, 1}) // a request, from Ethernet, through one relay
	binary.BigEndian.PutUint32(message[4:], uint32(n))
	copy(message[24:], []byte{127, 0, 0, 1, 2, 0}) // the relay, and the beginning of the client's hardware address
	binary.BigEndian.PutUint32(message[30:], uint32(n))
	copy(message[236:], []byte{99, 130, 83, 99})
	message = append(message, optionType, 1, kind)
	if wanted.IsValid() {
		message = append(append(message, optionServer, 4, 127, 0, 0, 1, optionAddress, 4), wanted.AsSlice()...)
	}
	message = append(message, optionRelay, 2, relaySourcePort, 0, optionEnd)

	conn, err := new(net.Dialer).DialContext(ctx, "udp4", "127.0.0.1:"+k.port)
	if err != nil {
		return dhcpAnswer{}, err
	}
	defer conn.Close()                                          //nolint:errcheck // a datagram socket
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })() // ends the Read
	if _, err := conn.Write(message); err != nil {
		return dhcpAnswer{}, err
	}
	packet := make([]byte, 1500)
	size, err := conn.Read(packet)
	if err != nil || size < optionsOffset {
		return dhcpAnswer{}, fmt.Errorf("no answer to a DHCP message of type %d: %w", kind, errors.Join(ctx.Err(), err))
	}
	answer := dhcpAnswer{netip.AddrFrom4([4]byte(packet[16:])), map[byte][]byte{}}
	for rest := packet[optionsOffset:size]; len(rest) > 1 && len(rest) >= 2+int(rest[1]); rest = rest[2+int(rest[1]):] {
		answer.options[rest[0]] = rest[2 : 2+int(rest[1])]
	}
	return answer, nil
}
