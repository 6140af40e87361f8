package program

import (
	"os"
	"strings"
	"testing"

	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"

	"mtm/admin/variables"
	"mtm/daemon/config"
)

func TestEverySettingIsAKnownVariable(t *testing.T) {
	var flags pflag.FlagSet
	config.AddFlags(&flags)
	flags.VisitAll(func(f *pflag.Flag) {
		name := "MTM_" + strings.ToUpper(strings.ReplaceAll(f.Name, "-", "_"))
		require.False(t, variables.IsUnknown(name+"=1"), "add %s to package variables", name)
	})
}

func TestMisspeltVariableIsNamedAlsoIfItsSettingIsMissed(t *testing.T) {
	log, err := os.CreateTemp(t.TempDir(), "")
	require.NoError(t, err)
	defer func(stderr *os.File) { os.Stderr = stderr }(os.Stderr)
	os.Stderr = log
	t.Setenv("MTM_DATADIR", "/data")
	cmd := Program{}.command()
	cmd.SetArgs([]string{"--check-config", "--log-format=json"})
	require.Error(t, cmd.Execute())
	require.NoError(t, log.Close())
	text, err := os.ReadFile(log.Name())
	require.NoError(t, err)
	require.Contains(t, string(text), `"variable":"MTM_DATADIR","nearest":"MTM_DATA_DIR"`)
}
