package programs

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// Each request adds a host to one zone, and PowerDNS replaces the zone's SOA record in the same transaction.
func TestPowerDNS(t *testing.T) {
	testcluster.Long(t)
	trial{Program: PowerDNS, start: startPowerDNS, requests: 50}.run(t)
}

// An empty security-poll-suffix turns off the check for updates. Without caches, each answer comes from the database.
const powerDNSConfiguration = `
launch=gpgsql
module-dir={modules}
gpgsql-host={dbhost}
gpgsql-port={dbport}
gpgsql-dbname={db}
gpgsql-user={db}
security-poll-suffix=
socket-dir={dir}
disable-syslog=yes
local-address=127.0.0.1
local-port={dns}
webserver-address=127.0.0.1
webserver-port={http}
webserver-loglevel=none
api=yes
api-key=for-tests
cache-ttl=0
query-cache-ttl=0
negquery-cache-ttl=0
zone-cache-refresh-interval=0
`

const (
	zones = "/api/v1/servers/localhost/zones"
	zone  = "mtm.test."
)

type powerDNS struct {
	api
	dnsPort string
}

func startPowerDNS(d *daemons) instance {
	p := powerDNS{api{d.freePort(), http.Header{"X-Api-Key": {"for-tests"}}}, d.freePort()}
	d.configure("pdns.conf", powerDNSConfiguration, "{modules}", d.files("usr/lib/*/pdns"), "{dns}", p.dnsPort, "{http}", p.port)
	d.launch(d.files("usr/sbin/pdns_server"), "--config-dir="+d.dir)
	await(d.t, "PowerDNS", func(ctx context.Context) error { return p.call(ctx, "GET", zones, nil, nil) })
	return p
}

func (p powerDNS) prepare(t *testing.T) {
	require.NoError(t, p.call(t.Context(), "POST", zones, object{"name": zone, "kind": "Native", "nameservers": []string{"ns." + zone}}, nil))
}

func hostOf(n int) (name, text string) {
	return fmt.Sprintf("host%d.%s", n, zone), fmt.Sprint("request ", n)
}

func (p powerDNS) write(ctx context.Context, n int) error {
	name, text := hostOf(n)
	return p.call(ctx, "PATCH", zones+"/"+zone, object{"rrsets": []object{
		{"name": name, "type": "TXT", "ttl": 60, "changetype": "REPLACE", "records": []object{{"content": `"` + text + `"`}}},
	}}, nil)
}

func (p powerDNS) check(t *testing.T, acknowledged []int) {
	resolver := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, "127.0.0.1:"+p.dnsPort)
	}}
	for _, n := range acknowledged {
		name, text := hostOf(n)
		got, err := resolver.LookupTXT(t.Context(), name)
		require.NoError(t, err)
		require.Equal(t, []string{text}, got)
	}
}
