package manual

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/testcluster"
)

// limitedValues throttles each node, and lets five nodes fit on two processors.
const limitedValues = "resources: {requests: {cpu: 100m, memory: 128Mi}, limits: {cpu: 500m, memory: 1Gi}}\n"

// viaService is the client of the ledger that connects to the release's service, anew for each commit.
const viaService = "service"

// release is an installed chart under the load of a ledger.
type release struct {
	*engine
	name string
	load *ledger
	urls []string // of the nodes that have a client
}

// TestKubernetes follows docs/kubernetes.md on a real kubelet. It does not run in parallel, because its nodes have little processor time as it is.
func TestKubernetes(t *testing.T) {
	testcluster.Long(t)
	p := readPage(t, checkout+"/docs/kubernetes.md")
	e := startKubernetes(t)
	e.write("more.yaml", limitedValues+"settings: {archive_timeout: 45s}\n")
	install := p.take("Install", 2)
	require.NotContains(t, e.run("%s", install[0]), "Warning", "such as one of the Pod Security Standard")
	out := e.run("%s", install[1])
	require.Contains(t, out, "hello")
	require.NotContains(t, out, "warning")
	require.Equal(t, "/etc/mtm/certs/node-2.key", e.run("kubectl exec db-2 -- %s", findKeys))
	require.Equal(t, "/etc/mtm/certs/admin.key", e.run("kubectl exec deploy/db-admin -- %s", findKeys))
	require.Contains(t, e.run(`kubectl exec deploy/db-admin -- psql "host=db-leader sslmode=verify-ca sslrootcert=/etc/mtm/certs/ca.crt" -c '\conninfo'`), "TLS")

	db := loadRelease(e, "db", 3)
	db.killLeader()
	db.evict(p.take("Take a machine out of service", 1)[0])
	e.run("%s", p.take("Replace a volume", 1)[0])
	db.load.settle("db-1")
	db.upgrade(p.take("Upgrade, and change settings", 1)[0])
	require.Equal(t, "2 256MB", e.run("kubectl exec db-1 -- sh -c 'echo $IMAGE_VERSION $(psql -Atc \"SHOW shared_buffers\")'"))
	resize := p.take("Add and remove nodes", 2)
	db.grow(resize[0], 5)
	db.requireEqual()
	require.NotEqual(t, "0", e.run("kubectl exec db-1 -- awk '/nr_throttled/ { print $2 }' /sys/fs/cgroup/cpu/cpu.stat"), "the limit had an effect")

	db.shrink(resize[1])
	e.run("%s", p.take("Delete a release, and install it again", 1)[0])
	for _, url := range db.urls[:4] {
		e.await("pg_isready --dbname %q", url) // the services follow their pods a moment later
	}
	db.load.requireComplete(db.urls[:4]...)
	restoreAsPair(db, p)
	require.Empty(t, p.blocks, "sections whose commands this test does not run")
}

// loadRelease starts a client on each of the release's nodes, and one on its service.
func loadRelease(e *engine, name string, nodes int) *release {
	r := &release{engine: e, name: name, load: newLedger(e)}
	r.query(name, "DROP TABLE IF EXISTS ledger; CREATE TABLE ledger (number int8 PRIMARY KEY)")
	r.addClients(nodes)
	r.load.add(ledgerClient{name: viaService, url: r.urlOf(name), fresh: true})
	r.load.settle()
	return r
}

// addClients gives each node up to that number a client, with a service of its own, whose address outlasts the pod's.
func (r *release) addClients(nodes int) {
	for len(r.urls) < nodes {
		pod := fmt.Sprintf("%s-%d", r.name, len(r.urls)+1)
		r.run(`kubectl create service clusterip only-%s --tcp 5432 --dry-run=client -o yaml |
			kubectl set selector --local -f - statefulset.kubernetes.io/pod-name=%[1]s -o yaml | kubectl create -f -`, pod)
		r.urls = append(r.urls, r.urlOf("only-"+pod))
		r.load.add(ledgerClient{name: pod, url: r.urls[len(r.urls)-1]})
	}
}

func (r *release) urlOf(service string) string {
	return r.run(`echo "sslmode=disable user=postgres host=$(kubectl get service %s -o jsonpath='{.spec.clusterIP}')" \
		"password=$(kubectl get secret %s-password -o jsonpath='{.data.password}' | base64 -d)"`, service, r.name)
}

// query runs a statement in the operator's pod, at a service.
func (r *release) query(service, sql string) string {
	r.t.Helper()
	return r.run("kubectl exec deploy/%s-admin -- psql -h %s -qAtc %q", r.name, service, sql)
}

func (r *release) awaitReady() {
	r.t.Helper()
	r.run("kubectl exec deploy/%s-admin -- mtmctl wait online --timeout 5min; kubectl rollout status statefulset/%[1]s", r.name)
}

// leader is the node on which all sessions of the leader's service run, whichever pod they reach.
func (r *release) leader() string {
	nodes := r.run(`kubectl exec deploy/%s-admin -- sh -c 'for _ in $(seq 10); do psql -h %[1]s-leader -Atc "SELECT my_node_id FROM mtm.status()"; done' | sort -u`, r.name)
	_, err := strconv.Atoi(nodes)
	require.NoError(r.t, err)
	return nodes
}

// killLeader kills all processes of the first leader's pod at once. The pod returns with another address.
func (r *release) killLeader() {
	require.Equal(r.t, "1", r.leader())
	const address = "kubectl get pod db-1 -o jsonpath='{.status.podIP}'"
	before := r.run(address)
	r.run(`id=$(kubectl get pod db-1 -o jsonpath='{.status.containerStatuses[0].containerID}')
		ctr --namespace k8s.io tasks kill --all --signal KILL ${id#*//}; kubectl delete pod db-1 --force --grace-period 0`)
	r.awaitReady()
	require.NotEqual(r.t, before, r.run(address))
	require.NotEmpty(r.t, r.load.settle("db-1", viaService)["db-1"])
	require.Equal(r.t, "2", r.leader())
}

// evict drains the machine of one pod. Until that pod is back, the disruption budget and the chart protect the others.
func (r *release) evict(block string) {
	drain, uncordon, _ := strings.Cut(block, "\n")
	r.run("evicted=db-2; %s", drain)
	out, code := r.try("evicted=db-3; " + drain + " --timeout 3s")
	require.NotZero(r.t, code)
	require.Contains(r.t, out, "disruption budget")
	out, code = r.try("helm upgrade db packaging/helm/mtm --reset-then-reuse-values --set settings.work_mem=5MB")
	require.NotZero(r.t, code)
	require.Contains(r.t, out, "not ready: db-2")
	r.run("%s", uncordon)
	r.awaitReady()
	r.requireDrained("db-2")
}

// requireDrained checks that the clients of these pods have each lost one session between two transactions, and that no other client has failed.
func (r *release) requireDrained(pods ...string) {
	r.t.Helper()
	failures := r.load.settle(pods...)
	for _, pod := range pods {
		require.Len(r.t, failures[pod], 1, pod)
		require.ErrorContains(r.t, failures[pod][0], mtm.CodeAdminShutdown)
	}
}

// upgrade runs commands that replace all pods.
func (r *release) upgrade(block string) {
	r.t.Helper()
	r.run("%s", block)
	var pods []string
	for i := range r.urls {
		pods = append(pods, fmt.Sprintf("%s-%d", r.name, i+1))
	}
	r.requireDrained(pods...)
}

func (r *release) grow(block string, nodes int) {
	r.run("%s", block)
	r.addClients(nodes)
	r.load.settle()
	require.Equal(r.t, strconv.Itoa(nodes), r.query(r.name, "SELECT cardinality(gen_members_online) FROM mtm.status()"))
}

// requireEqual ends the load, and checks the data of all nodes.
func (r *release) requireEqual() {
	r.load.requireComplete(r.urls...)
	require.Contains(r.t, r.run("kubectl exec deploy/%s-admin -- mtmctl verify", r.name), "equal")
}

// shrink removes node 5. The last command of the block alone is refused, with the steps.
func (r *release) shrink(block string) {
	out, code := r.try(block[strings.Index(block, "helm"):])
	require.NotZero(r.t, code)
	require.Contains(r.t, out, "mtmctl drop-node 5")
	r.run("%s", block)
	require.Equal(r.t, "{1,2,3,4}", r.query("db", "SELECT gen_configured FROM mtm.status()"))
}

// restoreAsPair backs the release db up, and restores it as two nodes and a referee with the user's own certificates. That release is then
// upgraded, which restarts its referee and its first node at the same moment.
func restoreAsPair(db *release, p *page) {
	backUp, restore := p.take("Back up", 2), p.take("Restore", 2)
	db.run("%s", backUp[0])
	require.Contains(db.t, db.run("%s", backUp[1]), "full backup")
	require.Equal(db.t, "45s", db.run("kubectl exec db-1 -- psql -Atc 'SHOW archive_timeout'"), "the user's setting replaces the container's default")
	db.run("%s", p.take("Certificates", 1)[0])
	db.query("db", "INSERT INTO greeting VALUES ('after the backup'); SELECT pg_sleep(1)") // pgBackRest compares whole seconds
	db.run("%s", restore[0])
	db.run("kubectl scale statefulset db --replicas 0; kubectl wait --for delete pod/db-1 --timeout 2m") // which archives the last WAL

	db.write("more.yaml", limitedValues+"nodes: 2\ncertificates: {source: secret, secretName: own-certs}\n")
	require.Contains(db.t, db.run("%s", restore[1]), "after the backup")
	require.Equal(db.t, "ca.crt referee.crt referee.key", db.run("echo $(kubectl exec restored-referee-0 -- ls /etc/mtm/certs)"))
	out, code := db.try("helm upgrade restored packaging/helm/mtm --reset-then-reuse-values --set restore.time=")
	require.NotZero(db.t, code)
	require.Contains(db.t, out, "a restore needs new volumes")
	pair := loadRelease(db.engine, "restored", 2)
	pair.upgrade("helm upgrade restored packaging/helm/mtm --reset-then-reuse-values --wait --set image=registry.example.com/mtm:1")
	pair.requireEqual()
	renewCertificate(db.engine)

	db.run("kubectl scale statefulset restored-referee --replicas 0")
	db.await(`[ -z "$(kubectl get statefulset restored-referee -o jsonpath='{.status.readyReplicas}')" ]`)
	out, code = db.try("helm upgrade restored packaging/helm/mtm --reset-then-reuse-values --set settings.work_mem=5MB")
	require.NotZero(db.t, code)
	require.Contains(db.t, out, "not ready: restored-referee-0")
}

// renewCertificate has a running pod get its new key. A change of the pod makes the kubelet look at the Secret at once.
func renewCertificate(e *engine) {
	e.run(`mv ca.key certs; mtmctl cert issue --dir certs --node 1 --yes; mv certs/ca.key .
		kubectl create secret generic own-certs --from-file=certs --dry-run=client -o yaml | kubectl replace -f -
		kubectl annotate pod restored-1 renewed=yes`)
	e.await("kubectl exec restored-1 -- cat /etc/mtm/certs/node-1.{key,crt} | cmp - <(cat certs/node-1.{key,crt})")
}
