package movein

import (
	"math/rand/v2"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/sql/gateway/hba"
)

// rulesOf reads lines such as "host db user address method option". An address with a length has its mask as pg_hba_file_rules shows it.
func rulesOf(lines ...string) (rules []Rule) {
	masks := map[string]string{"0": "0.0.0.0", "8": "255.0.0.0", "24": "255.255.255.0", "32": "255.255.255.255", "v6": "::"}
	for i, line := range lines {
		f := strings.Fields(line)
		if f[0] == "local" {
			f = slices.Insert(f, 3, "")
		}
		address, length, _ := strings.Cut(f[3], "/")
		rules = append(rules, Rule{
			File: "f", Line: i + 1, Type: f[0], Databases: strings.Split(f[1], ","), Users: strings.Split(f[2], ","),
			Address: address, Netmask: masks[length], Method: f[4], Options: f[5:],
		})
	}
	return rules
}

func TestRulesAreTranslated(t *testing.T) {
	rules := rulesOf("local all all peer", "host all +staff,a#b 10.0.0.0/8 md5", "host shop app 127.0.0.1/32 trust", "host all /^x app.example md5",
		"host all dba .example reject", "host all all 10.1.1.0/24 ldap ldapbindpasswd=secret", "hostssl all all all cert clientcert=verify-full", "host all all all scram-sha-256")
	effective := func(d Derived) []string {
		return slices.DeleteFunc(d.Lines, func(line string) bool { return line[0] == '#' })
	}
	want := []string{`host all +staff,"a#b" 10.0.0.0/8 md5`, "host shop app 127.0.0.1/32 password", "host all dba all reject", "host all all 10.1.1.0/24 reject"}

	plain := Derive(rules, TLS{OnServer: true})
	require.NotContains(t, strings.Join(plain.Lines, ""), "secret")
	require.Len(t, plain.Notes, 5)
	require.Equal(t, append(want, "hostssl all all all reject", "host all all all scram-sha-256"), effective(plain))
	require.Equal(t, append(want, "hostssl all all all cert clientcert=verify-full", "host all all all scram-sha-256"), effective(Derive(rules, TLS{true, true})))
	require.Equal(t, []string{"host all all all reject"}, Derive(rules[:1], TLS{}).Lines)
}

func TestWhatTheViewHidesFailsClosed(t *testing.T) {
	rules := rulesOf("host all +admins all md5", "hostssl all x all cert clientcert=verify-full", "host all all a.example scram-sha-256", "host all all all md5")
	file := []string{`host all "+admins" all md5`, `hostssl all x all cert \`, "clientname=DN"}
	rules[0].complete(file)
	rules[1].complete(file)
	lines := slices.DeleteFunc(Derive(rules, TLS{true, true}).Lines, func(line string) bool { return line[0] == '#' })
	require.Equal(t, []string{"hostssl all x all reject", "host all all all scram-sha-256"}, lines)
}

// postgresAdmits is a dumb pg_hba.conf, for a client that knows its password and has nothing else.
func postgresAdmits(rules []Rule, c hba.Connection) bool {
	names := func(list []string, name string) bool {
		return slices.ContainsFunc(list, func(n string) bool {
			return n == "all" || n == name || n[0] == '/' && regexp.MustCompile(n[1:]).MatchString(name)
		})
	}
	for _, r := range rules {
		network, isNetwork := r.network()
		from := r.Address == "all" || isNetwork && network.Contains(c.Addr) || r.Address == "ten.example" && c.Addr.As4()[0] == 10
		if from && (r.Type == "host" || (r.Type == "hostssl") == c.TLS) && names(r.Databases, c.Database) && names(r.Users, c.User) {
			return r.asksForPassword()
		}
	}
	return false
}

func TestGatewayAdmitsNobodyWhomPostgresKeptOut(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	pick := func(among ...string) string { return among[r.IntN(len(among))] }
	admitted := 0
	for range 2000 {
		var lines []string
		for range 1 + r.IntN(4) {
			lines = append(lines, strings.Join([]string{
				pick("host", "host", "hostssl", "hostnossl"), pick("all", "a", "a,b", "/^b"), pick("all", "x", "/^y"),
				pick("all", "10.0.0.0/8", "10.1.1.0/24", "ten.example"), pick("md5", "trust", "reject", "ldap", "ident map=m"),
			}, " "))
		}
		rules, tls := rulesOf(lines...), TLS{OnServer: r.IntN(2) == 0}
		if !tls.OnServer { // as Read leaves them out
			rules = slices.DeleteFunc(rules, func(r Rule) bool { return r.Type == "hostssl" })
		}
		derived := Derive(rules, tls)
		gateway, err := hba.Parse(strings.Join(derived.Lines, "\n"))
		require.NoError(t, err, lines)
		open := Server{Rules: append(rulesOf("local all all md5"), rules...)}.KeepsOut(Gateway{Listen: "10.0.0.1:5433"}) == ""
		for range 20 {
			c := hba.Connection{Addr: netip.MustParseAddr(pick("10.1.1.1", "10.2.2.2", "192.0.2.1")), TLS: r.IntN(2) == 0, User: pick("x", "y"), Database: pick("a", "b")}
			rule, err := gateway.Match(c)
			require.NoError(t, err)
			c.TLS = c.TLS && tls.OnServer // the same client had none at such a server
			got, want := rule != nil && rule.Method != hba.Reject, postgresAdmits(rules, c)
			require.True(t, got == want || want && len(derived.Notes) > 0, "%q\n%q\n%+v", lines, derived.Lines, c)
			require.True(t, want || !open, "no warning for %q", lines)
			if got {
				admitted++
			}
		}
	}
	require.Greater(t, admitted, 2000)
}

func TestFindings(t *testing.T) {
	debian := []string{"local all postgres peer", "local all all md5", "host all all 127.0.0.1/32 scram-sha-256"}
	legacy := []Role{{Name: "legacy", Groups: []string{"legacy", "staff"}}}
	for name, c := range map[string]struct {
		server  Server
		gateway Gateway
		want    []string
	}{
		"on loopback":      {Server{Rules: rulesOf(debian...)}, Gateway{Listen: "127.0.0.1:5433"}, nil},
		"on all addresses": {Server{Rules: rulesOf(debian...)}, Gateway{Listen: "0.0.0.0:5433"}, []string{CheckRules}},
		"with rules":       {Server{Rules: rulesOf(debian...)}, Gateway{Listen: "0.0.0.0:5433", HasRules: true}, nil},
		"an open server":   {Server{Rules: rulesOf(append(debian, "host all all 0.0.0.0/0 md5", "host all all ::/v6 md5")...)}, Gateway{Listen: ":5433"}, nil},
		"MD5 was kept out": {Server{Rules: rulesOf(debian...), MD5Roles: legacy}, Gateway{Listen: "localhost:5433"}, []string{CheckRules}},
		"MD5 is kept out":  {Server{Rules: rulesOf("local all +staff scram-sha-256", "local all all md5"), MD5Roles: legacy}, Gateway{HasRules: true}, []string{CheckMD5}},
		"other databases":  {Server{Databases: []string{"crm"}}, Gateway{HasRules: true}, []string{CheckDatabases}},
	} {
		var got []string
		for _, f := range c.server.Findings(c.gateway) {
			got = append(got, f.Name)
		}
		require.Equal(t, c.want, got, name)
	}
	require.True(t, Server{Rules: rulesOf(debian...)}.IsNew())
	require.False(t, Server{Rules: rulesOf(append(debian, "host all all 10.0.0.0/8 md5")...)}.IsNew())
}
