package manual

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// render runs helm template for a release with the values, each of the form name=value.
func render(t *testing.T, release string, values ...string) (string, error) {
	_, err := exec.LookPath("helm")
	skipOutsideCI(t, err)
	args := []string{"template", release, checkout + "/packaging/helm/mtm", "--kube-version", "1.34.0", "--set", "image=mtm:1"}
	for _, value := range values {
		args = append(args, "--set", value)
	}
	out, err := exec.CommandContext(t.Context(), "helm", args...).CombinedOutput()
	return string(out), err
}

func TestChartRefusesWrongValues(t *testing.T) {
	t.Parallel()
	for values, message := range map[string]string{
		"image=":                              "the value image is required",
		"nodes=1":                             "/nodes",
		"nodes=17":                            "/nodes",
		"replicas=5":                          "'replicas' not allowed",
		"route=one":                           "'local', 'leader'",
		"storage.size=10GB":                   "/storage/size",
		"settings.a.b=1":                      "/settings/a",
		"certificates.source=secret":          "certificates.secretName",
		"certificates.secretName=own":         "certificates.source=secret",
		"certificates.issuerRef.name=own":     "certificates.source=cert-manager",
		"backup.nodes={1}":                    "need a repository",
		"backup.claimName=b,backup.nodes={4}": "backup.nodes has node 4, but the cluster has 3 nodes",
		"backup.every=30s":                    "/backup/every",
		"backup.claimName=b,restore.from=a,restore.time=now": "with the offset of its time zone",
		"restore.time=now": "restore.time needs restore.from",
	} {
		out, err := render(t, "db", values)
		require.Error(t, err, values)
		require.Contains(t, out, message)
	}
	out, err := render(t, "db.1")
	require.Error(t, err)
	require.Contains(t, out, "becomes a host name")
}

func TestChartMakesOptionalObjects(t *testing.T) {
	t.Parallel()
	count := func(kind string, values ...string) int {
		out, err := render(t, "db", values...)
		require.NoError(t, err, out)
		return strings.Count(out, "\nkind: "+kind+"\n")
	}
	require.Zero(t, count("PodMonitor")+count("PrometheusRule")+count("Certificate"))
	require.Equal(t, 1, count("PodMonitor", "monitoring.podMonitor=true"))
	require.Equal(t, 1, count("PrometheusRule", "monitoring.rules=true"))
	require.Equal(t, 5, count("Certificate", "certificates.source=cert-manager"), "the authority, three nodes and the operator")
	require.Equal(t, 4, count("Certificate", "certificates.source=cert-manager", "certificates.issuerRef.name=own", "nodes=2"))
	require.Zero(t, count("Secret", "certificates.source=cert-manager", "passwordSecret=own"), "nothing is random")

	out, err := render(t, "db", "settings.wal_keep_size=10000000", `settings.search_path="$(POSTGRES_PASSWORD)"`)
	require.NoError(t, err, out)
	require.Contains(t, out, `- "wal_keep_size=10000000"`)
	require.Contains(t, out, `- "search_path=\"$$(POSTGRES_PASSWORD)\""`, "Kubernetes must not expand a variable")
}
