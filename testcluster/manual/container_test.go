package manual

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// findKeys lists the private keys that a container has, in any of its volumes. Kubernetes keeps a Secret's files in directories that begin with "..".
const findKeys = `sh -c 'find / \( -path /proc -o -path /sys -o -path /usr -o -name "..*" \) -prune -o \( -name "ca.key" -o -name "admin.key" -o ` +
	`-name "node-*.key" -o -name "*.bundle" \) -print 2>/dev/null; true'`

// sql runs a statement at the gateway in a container.
func (e *engine) sql(node, text string) string {
	e.t.Helper()
	return e.run("podman exec mtm-%s-1 psql -qAtc %q", node, text)
}

// balanced runs a statement at a port of HAProxy, once that has a node for it.
func (e *engine) balanced(port int, text string) string {
	e.t.Helper()
	return e.await("PGPASSWORD=secret psql -h 127.0.0.1 -p %d -U postgres -qAtc %q", port, text)
}

func (e *engine) addressOf(node string) string {
	e.t.Helper()
	return e.run("podman inspect --format '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' mtm-%s-1", node)
}

func (e *engine) awaitReady(node string) {
	e.t.Helper()
	e.await("podman exec mtm-%s-1 mtmctl container-ready", node)
}

func (e *engine) awaitOnline() {
	e.t.Helper()
	e.run("podman exec mtm-db3-1 mtmctl wait online 1 2 3 --timeout 170s")
}

func TestContainers(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	p := readPage(t, checkout+"/docs/containers.md")
	blocks := p.take("Three nodes on one machine", 2)
	readme, err := os.ReadFile(checkout + "/README.md")
	require.NoError(t, err)
	require.Contains(t, string(readme), blocks[0])
	e := startPodman(t)
	e.run("%s", blocks[0])
	out := e.run("%s", blocks[1])
	require.Contains(t, out, "hello")
	require.NotContains(t, out, "warning")
	require.Equal(t, "999", e.run("podman exec mtm-db1-1 sh -c 'grep -hs ^Uid /proc/[0-9]*/status | cut -f 2 | sort -u'"))
	require.Equal(t, "172.30.77.1", e.balanced(5432, "SELECT client_addr FROM mtm.sessions WHERE pid = pg_backend_pid()"), "the client, not HAProxy")
	require.Equal(t, "1", e.balanced(5433, "SELECT my_node_id FROM mtm.status()"))
	require.Equal(t, "alive\n404", e.run("curl -s --noproxy '*' %s:8434/livez; curl -so /dev/null -w '%%{http_code}' --noproxy '*' %[1]s:8434/debug/pprof/", e.addressOf("db1")))
	keepsSecrets(e, p)

	killAndRecreate(e)
	loseFirstVolume(e)
	stopDrains(e)
	require.Contains(t, e.run("docker compose exec db3 mtmctl verify"), "equal")
	require.NotContains(t, e.run("docker compose exec admin mtmctl status"), "open_port", "PostgreSQL has no TCP port")
	backUpAndRestore(e, p)
	e.run("docker compose down --timeout 0")
	firstStarts(e)
}

// keepsSecrets checks who has which key, renews one, and looks for the superuser's password on the disks.
func keepsSecrets(e *engine, p *page) {
	for service, name := range map[string]string{"db1": "node-1", "db2": "node-2", "db3": "node-3", "admin": "admin"} {
		require.Equal(e.t, "/etc/mtm/certs/"+name+".key", e.run("podman exec mtm-%s-1 %s", service, findKeys))
	}
	const key = "podman exec mtm-db1-1 cat /etc/mtm/certs/node-1.key"
	before := e.run(key)
	e.run("%s", p.take("Keys", 1)[0])
	require.NotEqual(e.t, before, e.run(key))
	require.Contains(e.t, e.run("docker compose exec admin mtmctl verify"), "equal")
	require.Contains(e.t, e.run(`docker compose exec admin psql "sslmode=verify-ca sslrootcert=/etc/mtm/certs/ca.crt" -c '\conninfo'`), "TLS")

	require.Equal(e.t, "tmpfs", e.run("podman exec mtm-db1-1 sh -c 'stat --file-system --format %%T $PGPASSFILE'"))
	require.Equal(e.t, "0", e.run(`podman exec mtm-db1-1 sh -c 'grep -ls "^mtmd$" /proc/[0-9]*/comm | sed s/comm/limits/ | xargs awk "/core file/ { print \$5 }"'`))
}

// backUpAndRestore drops a table, and gets it back in a new cluster that has the rows of just that time.
func backUpAndRestore(e *engine, p *page) {
	require.Contains(e.t, e.run("%s", p.take("Back up", 1)[0]), "full backup")
	require.Equal(e.t, "1min", e.sql("db1", "SHOW archive_timeout"))
	out, code := e.try("docker compose exec db2 mtmctl container-backup")
	require.NotZero(e.t, code)
	require.Contains(e.t, out, "MTM_BACKUP_NODES")

	restore := p.take("Restore", 2)
	e.sql("db2", "INSERT INTO greeting VALUES ('after the backup'); SELECT pg_sleep(1)") // pgBackRest compares whole seconds
	e.run("%s", restore[0])
	e.sql("db1", "CREATE TABLE too_late ()")
	require.Contains(e.t, e.run("%s", restore[1]), "after the backup")
	require.Equal(e.t, "5|f", e.sql("db3", "INSERT INTO greeting VALUES ('restored'); SELECT count(*) - 1, to_regclass('too_late') IS NOT NULL FROM greeting"))
	require.Contains(e.t, e.run("docker compose exec db3 mtmctl verify"), "equal")
	e.await(`[ "$(podman exec mtm-db1-1 pgbackrest info | grep -c 'status: ok')" = 2 ]`) // the new cluster has a stanza of its own
}

func killAndRecreate(e *engine) {
	before := e.addressOf("db1")
	e.sql("db1", "INSERT INTO greeting VALUES ('from 1')")
	e.run("docker compose kill db1; docker compose rm --force db1")
	require.Equal(e.t, "from 1", e.await("podman exec mtm-db2-1 psql -Atc \"SELECT text FROM greeting WHERE text ~ '1'\""))
	require.Equal(e.t, "2", e.balanced(5433, "INSERT INTO greeting VALUES ('without 1'); SELECT my_node_id FROM mtm.status()"))

	e.run("podman run --detach --name squatter --network mtm_default --ip %s localhost/base sleep infinity", before)
	e.run("docker compose up --detach --no-deps db1")
	require.NotEqual(e.t, before, e.addressOf("db1"))
	e.awaitOnline()
	require.Equal(e.t, "3", e.sql("db1", "SELECT count(*) FROM greeting"))
	e.run("podman rm --force --time 0 squatter; podman exec mtm-db1-1 mtmctl switchover 1")
	e.await("[ $(PGPASSWORD=secret psql -h 127.0.0.1 -p 5433 -U postgres -Atc 'SELECT my_node_id FROM mtm.status()') = 1 ]")
}

// loseFirstVolume has the node that created the cluster come back empty, while nobody answers it.
func loseFirstVolume(e *engine) {
	e.sql("db2", "CREATE DATABASE other")
	e.run("docker compose kill db1 db2 db3; docker compose rm --force db1; podman volume rm mtm_db1; docker compose up --detach --no-deps db1")
	e.await("podman logs mtm-db1-1 2>&1 | grep \"may have the cluster's data\"")
	e.run("podman start mtm-db2-1 mtm-db3-1")
	e.awaitOnline()
	require.Equal(e.t, "3 1", e.sql("db1", "SELECT concat(count(*), ' ', (SELECT count(*) FROM pg_database WHERE datname = 'other')) FROM greeting"))
}

// stopDrains has a transaction commit after SIGTERM.
func stopDrains(e *engine) {
	e.run(`coproc PGPASSWORD=secret psql -h %s -U postgres -qAt -v ON_ERROR_STOP=1
		echo "BEGIN; INSERT INTO greeting VALUES ('drained') RETURNING text;" >&${COPROC[1]}; read -r _ <&${COPROC[0]}
		docker compose stop db2 &
		until [ "$(curl -s --noproxy '*' %[1]s:8434/healthz)" = draining ]; do :; done
		echo "COMMIT; \echo done" >&${COPROC[1]}; read -r _ <&${COPROC[0]}; wait $!`, e.addressOf("db2"))
	require.Equal(e.t, "false 0", e.run("podman inspect mtm-db2-1 --format '{{.State.Running}} {{.State.ExitCode}}'"))
	require.Equal(e.t, "4", e.sql("db3", "SELECT count(*) FROM greeting"))
	stopWaitsForRelief(e)
}

// stopWaitsForRelief stops node 3 while node 2 is down. Node 3 keeps the majority alive until node 2 is back.
func stopWaitsForRelief(e *engine) {
	e.run("podman stop --time 120 mtm-db3-1 >/dev/null 2>&1 &")
	e.await("podman logs mtm-db3-1 2>&1 | grep 'waiting to stop'")
	e.sql("db1", "UPDATE greeting SET text = text")
	e.run("podman start mtm-db2-1")
	require.Equal(e.t, "0", e.run("podman wait mtm-db3-1"))
	require.Equal(e.t, "4", e.sql("db1", "SELECT count(*) FROM greeting"))
	e.run("podman start mtm-db3-1")
	e.awaitOnline()
}

// firstStarts uses a cluster of one node.
func firstStarts(e *engine) {
	const run = "podman run --network none --hostname localhost -e MTM_NODES=1=127.0.0.1:7433 -e MTM_NODE_ID=1 -v mtm_certs:/etc/mtm/certs:ro "
	fails := func(options, message string) {
		e.t.Helper()
		out, code := e.try(run + "--rm " + options + " localhost/mtm")
		require.Equal(e.t, 1, code, out)
		require.Contains(e.t, out, message)
	}
	fails("", "POSTGRES_PASSWORD is not set")
	fails("-e POSTGRES_PASSWORD=x -v parent:/var/lib/postgresql -e MTM_VOLUME=/var/lib/postgresql", "would be lost with the container")

	scripts := filepath.Join(e.dir, "scripts")
	require.NoError(e.t, os.Mkdir(scripts, 0o755))
	write := func(name, text string) {
		require.NoError(e.t, os.WriteFile(filepath.Join(scripts, name), []byte(text), 0o644))
	}
	write("1.sql", "CREATE TABLE seeded (id serial PRIMARY KEY); INSERT INTO seeded DEFAULT VALUES")
	write("2.sh", "false")
	options := `-v alone:/var/lib/postgresql/data -e POSTGRES_USER=shop -e POSTGRES_DB="it's" -e POSTGRES_PASSWORD='a:b\' -e MTM_ROUTE=leader ` +
		"-v wal:/var/lib/postgresql -e POSTGRES_INITDB_WALDIR=/var/lib/postgresql/wal " +
		"-e POSTGRES_INITDB_ARGS='--no-sync --data-checksums' -v " + scripts + ":/docker-entrypoint-initdb.d:ro"
	fails(options, "2.sh: exit status 1")
	write("2.sh", `psql -U "$POSTGRES_USER" -d "$POSTGRES_DB" -c "INSERT INTO seeded DEFAULT VALUES"`)
	e.run("%s--detach --name mtm-alone-1 %s localhost/mtm -c work_mem=7MB", run, options)
	e.awaitReady("alone")
	require.Equal(e.t, "3|7MB|on", e.await(`podman exec mtm-alone-1 psql -U shop "it's" -qAtc "%s"`,
		"INSERT INTO seeded DEFAULT VALUES RETURNING id, current_setting('work_mem'), current_setting('data_checksums')"))
	fails(options, "another container is using")
	e.run("podman rm --force mtm-alone-1; %s--detach --name mtm-alone-1 %s -e POSTGRES_DB=postgres localhost/mtm", run, options)
	e.awaitReady("alone") // with its first home
	e.run("%s--detach --name mtm-stranger-1 --user 1234 --passwd=false -e POSTGRES_PASSWORD=x -e PGDATA=/var/lib/postgresql/own -v %s:/certs -e MTM_CERT_DIR=/certs localhost/mtm",
		run, e.run(`cp -r "$(podman volume inspect mtm_certs --format '{{.Mountpoint}}')" $DIR/certs; chown -R 1234 $DIR/certs; echo $DIR/certs`))
	e.awaitReady("stranger")
	e.run("podman run --rm --network none -v mtm_certs:/etc/mtm/certs localhost/mtm mtmctl cert issue --dir /etc/mtm/certs --name referee")
	e.run("%s--detach --name mtm-referee-1 localhost/mtm mtm-referee", run)
	e.awaitReady("referee")

	e.run(`podman run --rm --network none -v plain:/var/lib/postgresql/data localhost/mtm sh -ec '
		initdb --no-sync -A trust; echo "host all all 10.0.0.0/8 md5" >>$PGDATA/pg_hba.conf
		echo "CREATE TABLE kept AS SELECT 7 AS n" | postgres --single postgres'`)
	fails("-v plain:/var/lib/postgresql/data", "name them in MTM_HBA_FILE")
	fails("-v plain:/var/lib/postgresql/data -e MTM_NODES='1=a:1 2=b:1' -e MTM_NODE_ID=2", "only the lowest node can bring data")
	write("hba.conf", "host all all 127.0.0.1/32 trust")
	e.run("%s--detach --name mtm-plain-1 -v plain:/var/lib/postgresql/data -v %s:/rules -e MTM_HBA_FILE=/rules/hba.conf -e POSTGRES_HOST_AUTH_METHOD=trust localhost/mtm", run, scripts)
	e.awaitReady("plain")
	require.Equal(e.t, "8", e.sql("plain", "UPDATE kept SET n = n + 1 RETURNING n"))
}
