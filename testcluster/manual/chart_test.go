package manual

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// render runs helm template for a release with the values, each of the form name=value.
func render(t *testing.T, release string, values ...string) (string, error) {
	return renderWith(t, release, "--set", strings.Join(append([]string{"image=mtm:1"}, values...), ","))
}

func renderWith(t *testing.T, release string, flags ...string) (string, error) {
	_, err := exec.LookPath("helm")
	skipOutsideCI(t, err)
	args := append([]string{"template", release, checkout + "/packaging/helm/mtm", "--kube-version", "1.34.0"}, flags...)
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

		"storage.size=500M":                                           "a volume of 476 MB cannot hold",
		"env.MTM_JOURNAL_RETENTION=16GB":                              "a volume of 10240 MB cannot hold 16384 MB of journal",
		"env.MTM_JOURNAL_RETENTION=much":                              "env.MTM_JOURNAL_RETENTION is",
		"settings.MAX_WAL_SIZE=8GB":                                   "8192 MB of WAL",
		"settings.wal_keep_size=9000":                                 "9000 MB of WAL",
		"settings.max_wal_size=4GB,env.MTM_JOURNAL_RETENTION=4.5 GiB": "4608 MB of journal",
	} {
		out, err := render(t, "db", values)
		require.Error(t, err, values)
		require.Contains(t, out, message)
	}
	out, err := render(t, "db.1")
	require.Error(t, err)
	require.Contains(t, out, "becomes a host name")
	out, err = renderWith(t, "db", "--set", "image=mtm:1", "--namespace", `a"b`)
	require.Error(t, err)
	require.Contains(t, out, "becomes part of a host name")
}

// valueSchema is a part of values.schema.json.
type valueSchema struct {
	Properties map[string]valueSchema
}

// names lists the values that have no further names below them.
func (s valueSchema) names(prefix string) (all []string) {
	for name, value := range s.Properties {
		if value.Properties == nil {
			all = append(all, prefix+name)
		}
		all = append(all, value.names(prefix+name+".")...)
	}
	return all
}

// Each value gets a text that would end a string or a mapping. The chart must refuse it by name, or keep it on one line of valid YAML.
func TestChartEscapesEveryValue(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile(checkout + "/packaging/helm/mtm/values.schema.json")
	require.NoError(t, err)
	var schema valueSchema
	require.NoError(t, json.Unmarshal(text, &schema))
	names := append(schema.names(""), "settings.a", "env.A", "nodeSelector.a", "monitoring.labels.a", "resources.limits.cpu", "extraVolumes[0].name")
	require.Contains(t, names, "clusterDomain")
	const everything = "image=mtm:1,nodes=2,backup.claimName=b,backup.nodes={1},restore.from=a,monitoring.podMonitor=true,certificates.source=cert-manager"
	for _, name := range names {
		out, err := renderWith(t, "db", "--set", everything, "--set-literal", name+"=x'\"}]\nADDED: {\"")
		if err != nil {
			require.Regexp(t, strings.ReplaceAll(name, ".", "[./]"), out)
		} else {
			require.NotRegexp(t, `(?m)^\s*ADDED`, out, name)
		}
	}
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

	out, err := render(t, "db", "settings.temp_file_limit=10000000", `settings.search_path="$(POSTGRES_PASSWORD)"`)
	require.NoError(t, err, out)
	require.Contains(t, out, `restore: "{\"from\":\"\",\"time\":\"\"}"`, "an upgrade compares this with what an earlier chart has stored")
	require.Contains(t, out, `- "temp_file_limit=10000000"`)
	require.Contains(t, out, `- "search_path=\"$$(POSTGRES_PASSWORD)\""`, "Kubernetes must not expand a variable")
}

func TestChartFitsJournalAndWALIntoTheVolume(t *testing.T) {
	t.Parallel()
	sizes := regexp.MustCompile(`(?:max_wal_size=|MTM_JOURNAL_RETENTION", value: ")(\w+)`)
	for values, want := range map[string]string{ // max_wal_size if it is set, and journal_retention
		"nodes=3":                   "2560MB",
		"storage.size=1Gi":          "128MB 256MB",
		"storage.size=5G":           "596MB 1192MB",
		"storage.size=8Gi":          "2048MB",
		"storage.size=1.5Ti":        "16384MB",
		"settings.max_wal_size=2GB": "2GB 2560MB",

		"storage.size=2Gi,settings.max_wal_size=300":        "300 512MB",
		"storage.size=100Gi,env.MTM_JOURNAL_RETENTION=60GB": "60GB",
	} {
		out, err := render(t, "db", values)
		require.NoError(t, err, out)
		var got []string
		for _, match := range sizes.FindAllStringSubmatch(out, -1) {
			got = append(got, match[1])
		}
		require.Equal(t, want, strings.Join(got, " "), values)
	}
}

func TestChartCopiesOnlyThePodsKey(t *testing.T) {
	t.Parallel()
	all, own := t.TempDir(), t.TempDir()
	for _, content := range []string{"first", "renewed"} {
		for _, name := range []string{"ca.crt", "node-1.crt", "node-1.key", "node-12.crt", "node-12.key", "node-2.crt", "node-2.key"} {
			require.NoError(t, os.WriteFile(filepath.Join(all, name), []byte(content+" "+name+"\n"), 0o600))
		}
		shell(t, checkout, `sh packaging/helm/mtm/copy-key.sh once "$ALL" "$OWN"`, "POD=db-1-12", "ALL="+all, "OWN="+own)
		require.Equal(t, strings.ReplaceAll("@ ca.crt\n@ node-12.crt\n@ node-12.key\n", "@", content), shell(t, own, "cat $(ls -A)"))
	}
}
