package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"
)

func TestNodeListsTakeCommasAndSpaces(t *testing.T) {
	t.Setenv("MTM_NODES", "1=a:1,2=[::1]:2, 3=c:3\n4=d:4,")
	nodes := func(args ...string) []string {
		var to target
		var cmd cobra.Command
		to.addFlags(&cmd)
		require.NoError(t, cmd.ParseFlags(args))
		return to.nodes
	}
	require.Equal(t, []string{"1=a:1", "2=[::1]:2", "3=c:3", "4=d:4"}, nodes())
	require.Equal(t, []string{"5=e:5", "6=f:6", "7=g:7"}, nodes("--node", "5=e:5,6=f:6", "--node", "7=g:7"))

	code, _, errOut := mtmctl(t, "status", "--node", ",")
	require.Equal(t, exitUsage, code)
	require.Contains(t, errOut, "id=host:port")
}

func TestANodesOnlyKeyStandsInForTheOperators(t *testing.T) {
	for keys, want := range map[string]string{"node-2": "node-2", "node-2 admin": "admin", "node-1 node-2": "admin", "referee": "admin", "": "admin"} {
		to := target{certDir: t.TempDir()}
		for name := range strings.FieldsSeq(keys) {
			require.NoError(t, os.WriteFile(filepath.Join(to.certDir, name+".key"), nil, 0o600))
		}
		files, err := to.files()
		require.NoError(t, err)
		require.Equal(t, filepath.Join(to.certDir, want+".key"), files.Key, keys)
	}
}
