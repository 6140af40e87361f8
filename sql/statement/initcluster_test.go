package statement

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestInitCluster(t *testing.T) {
	for text, want := range map[string][]string{
		`SELECT mtm.init_cluster('1=a:1', '{2=b:1,3=c:1}');`:                                {`'1=a:1'`, `'{2=b:1,3=c:1}'`},
		"select * from MTM.\"init_cluster\"(lower('A'), -- c\n ARRAY['b', concat('c', 1)])": {`lower('A')`, `ARRAY['b', concat('c', 1)]`},
		`SELECT mtm.init_cluster(peers_conninfo => '{}', my_conninfo := 'a')`:               {`'a'`, `'{}'`},
		`SELECT mtm.init_cluster('a')`:                                                      nil,
		`SELECT mtm.init_cluster('a', 'b', 'c')`:                                            nil,
		`SELECT mtm.init_cluster('a', my_conninfo => 'b')`:                                  nil,
		`SELECT mtm.init_cluster('a', other => 'b')`:                                        nil,
		`SELECT mtm.init_cluster('a', 'b') WHERE (false)`:                                   nil,
		`SELECT mtm.init_cluster('a', 'b'); SELECT (1)`:                                     nil,
		`SELECT 'mtm.init_cluster(1, 2)'`:                                                   nil,
		``:                                                                                  nil,
	} {
		self, peers, ok := InitCluster(text)
		require.Equal(t, want != nil, ok, text)
		if ok {
			require.Equal(t, want, []string{self, peers}, text)
		}
	}
}

func FuzzInitCluster(f *testing.F) {
	f.Add(`SELECT mtm.init_cluster('a', peers_conninfo => ARRAY['b']);`)
	f.Fuzz(func(t *testing.T, text string) {
		if self, peers, ok := InitCluster(text); ok {
			require.True(t, self != "" && peers != "" && strings.Contains(text, self) && strings.Contains(text, peers))
		}
	})
}
