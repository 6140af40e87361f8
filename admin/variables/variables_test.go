package variables_test

import (
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/admin/variables"
)

func warnings(environ ...string) string {
	var out strings.Builder
	variables.Warn(slog.New(slog.NewTextHandler(&out, nil)), environ)
	return out.String()
}

func TestWarningHasTheNearestNameAndNoValue(t *testing.T) {
	for name, want := range map[string]string{
		"MTM_HBAFILE": "MTM_HBA_FILE", "MTM_HBA": "MTM_HBA_FILE", "mtm_hba_file": "MTM_HBA_FILE", "MTM_NODE": "MTM_NODES", "MTM_NODEID": "MTM_NODE_ID",
		"MTM_LISTEN_PORT": "MTM_LISTEN", "MTM_POSTGRES_URL": "MTM_POSTGRES", "MTM_RUOTE": "MTM_ROUTE", "MTM_PEERS": "MTM_PEER_LISTEN",
	} {
		got := warnings(name + "=secret=x")
		require.Contains(t, got, "variable="+name+" nearest="+want+"\n")
		require.NotContains(t, got, "secret")
	}
	require.NotEmpty(t, warnings("MTM_PORT=5433"))
	require.NotEmpty(t, warnings("MTM_="))
}

func TestServicesOfKubernetesAreTolerated(t *testing.T) {
	for _, service := range []string{"MTM", "MTM_DB_1", "OTHER"} {
		for rest := range strings.FieldsSeq(`SERVICE_HOST=h SERVICE_PORT=1 SERVICE_PORT_PEER_TLS=1 PORT=tcp://h:1 PORT_1_TCP=tcp://h:1
			PORT_1_TCP_PROTO=tcp PORT_1_UDP_PORT=1 PORT_1_TCP_ADDR=h`) {
			require.Empty(t, warnings(service+"_"+rest))
		}
	}
}

func TestVariablesOfScriptsAndImagesAreKnown(t *testing.T) {
	variable := regexp.MustCompile(`\bMTM_\w+`)
	for _, pattern := range []string{"Makefile", "scripts/*.sh", "packaging/container/*", "docs/contributing/testing*.md", "docs/containers.md"} {
		files, _ := filepath.Glob("../../" + pattern)
		require.NotEmpty(t, files, pattern)
		for _, file := range files {
			text, err := os.ReadFile(file)
			require.NoError(t, err)
			for _, name := range variable.FindAllString(string(text), -1) {
				require.Empty(t, warnings(name+"=1"), file)
			}
		}
	}
}
