package conffile

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

func load(t *testing.T, content string, args ...string) (*Values, error) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "mtmd.toml")
	require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
	fs := pflag.NewFlagSet("mtmd", pflag.ContinueOnError)
	AddFlags(fs)
	require.NoError(t, fs.Parse(args))
	return Load(path, fs)
}

func TestNoSettingTakesAValueOfAnotherKind(t *testing.T) {
	for _, s := range Settings {
		wrong := []string{" = {}", " = {a = 'x'}", ".a = 'x'", " = 1.0", " = 2020-01-01", " = [1]", " = [['x']]", " = nan"}
		if s.kind != list {
			wrong = append(wrong, " = []", " = ['"+s.Default+"']")
		}
		if s.kind != onOff && s.kind != addressOrSwitch {
			wrong = append(wrong, " = false")
		}
		if s.kind != integer {
			wrong = append(wrong, " = 2")
		}
		for _, value := range wrong {
			_, err := load(t, "\n"+s.Key+value, "--"+s.flag()+"="+s.Default)
			require.ErrorContains(t, err, "mtmd.toml, line 2: setting "+s.Key+" is ", value)
			require.ErrorContains(t, err, "it must be", value)
		}
		for _, header := range []string{"[" + s.Key + "]", "[[" + s.Key + "]]"} {
			_, err := load(t, header)
			require.ErrorContains(t, err, "line 1: setting "+s.Key+" is a ")
		}
	}
	_, err := load(t, "postgres = ['password=secret']")
	require.NotContains(t, err.Error(), "secret")
}

func TestAddresses(t *testing.T) {
	// accepts asks in the file, in the environment and by a flag.
	accepts := func(t *testing.T, key, address string, want bool) {
		s, _ := find(key)
		_, inFile := load(t, key+" = '"+address+"'")
		_, inFlag := load(t, "", "--"+s.flag()+"="+address)
		t.Setenv(s.variable(), address)
		_, inEnvironment := load(t, "")
		t.Setenv(s.variable(), "")
		for _, err := range []error{inFile, inFlag, inEnvironment} {
			require.Equal(t, want, err == nil, "%s = %q: %v", key, address, err)
		}
	}
	const (
		good      = "db1:7433|10.0.0.1:1|[::1]:65535|[fe80::1%eth0]:1|a-0.mtm_db.svc.:7433|1st.example:1|12-3:1|localhost:5433"
		listening = ":5433|0.0.0.0:5433|[::]:5433|127.0.0.1:0"
		bad       = "db1|7433|db1:|db1:65536|db1:-1|db1:+1|db1:54e3|db1:http| db1:1|db1 :1|db1:1 |d b:1|*:1|::1:1|10.0.0.256:1|10.0.1:1|" +
			"tcp://db1:1|a:1,b:1|a,b:1|a..b:1|10.0.0.0/8:1|u@db1:1"
	)
	for addresses, want := range map[string][2]bool{good: {true, true}, listening: {true, false}, bad: {false, false}} {
		for address := range strings.SplitSeq(addresses, "|") {
			for key := range strings.FieldsSeq("listen leader_listen peer_listen http_listen health_listen") {
				accepts(t, key, address, want[0])
			}
			accepts(t, "peer_advertise", address, want[1])
			accepts(t, "referee", address, want[1])
			_, err := load(t, "[peers]\n2 = '"+address+"'")
			require.Equal(t, want[1], err == nil, address)
		}
	}
}

func TestPeers(t *testing.T) {
	for _, content := range []string{"[peers]\n2 = 'b:1'", "[Peers]\n'2' = 'b:1'", "peers = {2 = 'b:1'}", "peers.2 = 'b:1'"} {
		v, err := load(t, content)
		require.NoError(t, err)
		require.Equal(t, map[mtm.NodeID]string{2: "b:1"}, v.Peers())
	}
	for content, want := range map[string]string{
		"peers = ['b:1']":                    "line 1: setting peers must be a table",
		"[[peers]]\n2 = 'b:1'":               "line 1: setting peers must be a table",
		"[peers]\n\n2 = ['b:1']":             "line 3: setting peers.2 is a list",
		"[peers]\n2 = ''":                    `line 2: setting peers.2 is ""`,
		"[peers]\n02 = 'a:1'\n2 = 'b:1'":     "line 3: setting peers names node 2 twice",
		"[peers]\n2 = 'b:1'\nhba_file = 'x'": "line 3: setting peers: \"hba_file\" is not a node number: move this line above [peers]",
		"listen = 'a:1'\nListen = 'b:1'":     "line 2: key listen is already defined",
		"[gateway]":                          "line 1: unknown setting gateway",
	} {
		_, err := load(t, content)
		require.ErrorContains(t, err, want)
	}
	t.Setenv("MTM_PEERS", `{"3": "c:1"}`)
	v, err := load(t, "[peers]\n2 = 'b:1'")
	require.NoError(t, err)
	require.Equal(t, map[mtm.NodeID]string{3: "c:1"}, v.Peers())
	for _, wrong := range []string{"3=c:1", `{"3": "c:1"`, `{"3": 1}`, `{"3": "c"}`, "null"} {
		t.Setenv("MTM_PEERS", wrong)
		_, err := load(t, "")
		require.ErrorContains(t, err, "environment variable MTM_PEERS: setting peers", wrong)
	}
}

func TestOtherSpellingsKeepTheirMeaning(t *testing.T) {
	v, err := load(t, "NODE_ID = '3'\ntrust_remote = 1\nrejoin_delay = 0\nproxy_from = ['10.0.0.1', '::1']", "--max-workers=010")
	require.NoError(t, err)
	require.Equal(t, map[string]string{
		"node_id": "3", "trust_remote": "true", "rejoin_delay": "0", "proxy_from": "10.0.0.1,::1", "max_workers": "10",
	}, v.Given())
}

func FuzzRead(f *testing.F) {
	for _, seed := range []string{"a = on\n[b]\nc = 1d # x", "a=1\na=2", "\xff\xfea\x00", "a = [\n", "[[a]]\n\"\" = {b = 1}", "[peers]\n1 = 'a:1'"} {
		f.Add([]byte(seed))
	}
	path := filepath.Join(f.TempDir(), "mtmd.toml")
	f.Fuzz(func(t *testing.T, content []byte) {
		require.NoError(t, os.WriteFile(path, content, 0o600))
		if _, err := Read(path); err != nil {
			require.ErrorContains(t, err, path)
		}
	})
}
