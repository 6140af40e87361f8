package hba

import (
	"errors"
	"net/netip"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const sample = "\ufeff# TYPE DATABASE USER ADDRESS METHOD\r\n" + // 1
	"host      all         banned      all            reject # for good\r\n" + // 2
	"hostssl   shop,  crm  +staff      10.1.2.3/16    cert\n" + // 3
	"hostnossl shop        all         10.2.0.0  255.255.0.0 \\\n" + // 4
	"          md5\n" +
	"\n" +
	"host      \"all\"     \"a \"\"b\",\"+x\" fd00::/8  password\n" + // 7
	"host      sameuser    all         ::ffff:10.3.0.0/112 gss\n" + // 8
	"host      samerole    all         10.4.0.0/16    trust\n" + // 9
	"host      replication all         0.0.0.0/0      scram-sha-256\n" + // 10
	"hostssl   all         all         samehost       scram-sha-256 clientcert=verify-ca clientname=CN\n" + // 11
	"# continued \\\n" +
	"host all all all trust\n" +
	"hostnogssenc all      all         samenet        trust" // 14

func rolesOf(user string) func() ([]string, error) {
	return func() ([]string, error) { return map[string][]string{"ann": {"ann", "staff"}}[user], nil }
}

func TestFirstMatchingRuleApplies(t *testing.T) {
	rules, err := Parse(sample)
	require.NoError(t, err)
	for _, c := range []struct {
		addr, user, database string
		tls, physical        bool
		line                 int
	}{
		{"127.0.0.1", "banned", "shop", true, false, 2},
		{"10.1.9.9", "ann", "crm", true, false, 3},
		{"::ffff:10.1.9.9", "ann", "shop", true, false, 3},
		{"10.1.9.9", "ann", "crm", false, false, 0},
		{"10.1.9.9", "bob", "crm", true, false, 0},
		{"10.1.9.9", "ann", "other", true, false, 0},
		{"10.2.9.9", "bob", "shop", false, false, 4},
		{"10.2.9.9", "bob", "shop", true, false, 0},
		{"fd00::1%eth0", `a "b`, "all", false, false, 7},
		{"fd00::1", "+x", "all", false, false, 7},
		{"fd00::1", "+x", "shop", false, false, 0},
		{"10.3.0.1", "bob", "bob", false, false, 8},
		{"10.3.0.1", "bob", "ann", false, false, 0},
		{"10.4.0.1", "ann", "staff", false, false, 9},
		{"10.4.0.1", "bob", "staff", false, false, 0},
		{"10.9.0.1", "banned", "shop", false, true, 10},
		{"10.9.0.1", "bob", "replication", false, false, 0},
		{"::1", "bob", "shop", false, true, 0},
		{"127.0.0.1", "bob", "shop", true, false, 11},
		{"127.0.0.2", "bob", "shop", true, false, 14},
	} {
		among := rules
		addr := netip.MustParseAddr(c.addr)
		if !addr.IsLoopback() {
			among = rules[:len(rules)-2] // this machine may be in any network
		}
		rule, err := among.Match(Connection{Addr: addr, TLS: c.tls, User: c.user, Database: c.database, Physical: c.physical, Roles: rolesOf(c.user)})
		require.NoError(t, err)
		line := 0
		if rule != nil {
			line = rule.Line
		}
		require.Equal(t, c.line, line, "%+v", c)
	}
	require.Equal(t, Trust, rules[1].Method)
	require.Equal(t, VerifyFull, rules[1].Cert)
	require.Equal(t, VerifyCA, rules[7].Cert)
}

func TestFailedLookupMatchesNothing(t *testing.T) {
	rules, err := Parse("host all +banned 10.0.0.0/8 reject\nhost all all all trust")
	require.NoError(t, err)
	down := errors.New("down")
	c := Connection{Addr: netip.MustParseAddr("10.0.0.1"), Roles: func() ([]string, error) { return nil, down }}
	rule, err := rules.Match(c)
	require.ErrorIs(t, err, down)
	require.Nil(t, rule)
	c.Addr = netip.MustParseAddr("192.0.2.1")
	rule, err = rules.Match(c)
	require.NoError(t, err, "the outcome does not depend on the lookup")
	require.Equal(t, 2, rule.Line)
}

var mistakes = map[string]string{
	"local all all trust":                               "no Unix socket",
	"hostgssenc all all all gss":                        "hostgssenc is not supported",
	"include_dir conf.d":                                "include_dir is not supported",
	"HOST all all all trust":                            "invalid connection type",
	"host all":                                          "the user is missing",
	"host all all all":                                  "the method is missing",
	"host all all trust":                                `invalid address "trust"`,
	"host all all db1.example.com md5":                  "host names are not supported",
	`host all all "all" md5`:                            "invalid address",
	"host all all 10.0.0.0/33 md5":                      "invalid address",
	"host all all 10.0.0.1 md5":                         "as in 10.0.0.1/32",
	"host all all 10.0.0.0 255.0.255.0 md5":             "contiguous mask",
	"host all all ::1 255.0.0.0 md5":                    "mask of its family",
	"host all all 10.0.0.0/8,::1/128 md5":               "cannot be a list",
	"host all /^a all md5":                              "regular expressions",
	"host @dbs all all md5":                             "other files",
	"host all + all md5":                                "1 to 63 bytes",
	"host all " + strings.Repeat("n", 64) + " all md5":  "1 to 63 bytes",
	"host all a ,b all md5":                             "comma",
	"host all all all md5,":                             "after a comma",
	`host all "a all md5`:                               "not closed",
	`host all "" all md5`:                               "empty",
	"h\x00o\x00s\x00t\x00":                              "UTF-8",
	"host all all all peer":                             `"peer" is not supported`,
	"host all all all ldap":                             "write password here",
	"host all all all gss include_realm=0":              `option "include_realm" is not supported`,
	"hostssl all all all cert map=m":                    `option "map" is not supported`,
	"hostssl all all all cert clientname=DN":            `"clientname=DN" is not supported`,
	"hostssl all all all md5 clientcert=1":              `"clientcert=1" is not supported`,
	"hostssl all all all cert clientcert=verify-ca":     "only clientcert=verify-full",
	"host all all all cert":                             "hostssl",
	"hostnossl all all all md5 clientcert=verify-full ": "hostssl",
}

func TestMistakesNameTheirLine(t *testing.T) {
	for line, want := range mistakes {
		_, err := Parse("# comment\nhost all all \\\n all md5\n" + line + "\n")
		require.ErrorContains(t, err, "line 4: ", line)
		require.ErrorContains(t, err, want, line)
	}
	_, err := Parse("# nothing\n")
	require.ErrorContains(t, err, "no rules")
	_, err = Parse(sample + strings.Repeat("\n", MaxSize))
	require.ErrorContains(t, err, "larger")
}

func FuzzParse(f *testing.F) {
	f.Add(sample)
	for line := range mistakes {
		f.Add(line)
	}
	f.Fuzz(func(t *testing.T, text string) {
		lines := strings.Count(text, "\n") + 1
		rules, err := Parse(text)
		if mistake, ok := errors.AsType[*LineError](err); ok && (mistake.Line < 1 || mistake.Line > lines) {
			t.Fatalf("an error in line %d of %d", mistake.Line, lines)
		}
		last := 0
		for _, r := range rules {
			if r.Line <= last || r.Line > lines || r.Method == "" || r.Cert != NoCert && !r.NeedsTLS() || r.addresses == inPrefix && !r.prefix.IsValid() {
				t.Fatalf("malformed rule %+v", r)
			}
			last = r.Line
		}
		_, err = rules.Match(Connection{Addr: netip.MustParseAddr("10.1.0.1"), User: "ann", Database: "shop", Roles: rolesOf("ann")})
		require.NoError(t, err)
	})
}
