package manual

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

// kubernetesStandIns are functions of bash for the commands of docs/kubernetes.md. The images are built before, and pushing one only names it.
// Every release also gets the values in more.yaml. The only machine cannot give up all its pods, so a drain evicts the pod that $evicted names.
const kubernetesStandIns = `
make() { [ "$1" = image ]; }
docker() { [ "$1" = push ] && ctr --namespace k8s.io images tag "localhost/mtm:${2##*:}" "$2"; }
helm() { if [ "$1" = install ]; then command helm "$@" --values "$DIR/more.yaml"; else command helm "$@"; fi; }
kubectl() { if [ "$1" = drain ]; then command kubectl "$@" --pod-selector "statefulset.kubernetes.io/pod-name=$evicted"; else command kubectl "$@"; fi; }
`

// kubernetesImages makes two versions of mtm's image, and the image that holds a pod's namespaces.
const kubernetesImages = `mkdir "$DIR/context" "$DIR/bin" "$DIR/home"
derive() { printf 'FROM localhost/mtm\n%b\n' "$2" | podman build --quiet --pull-never --network none --tag "$1" --file - "$DIR/context"; }
derive localhost/mtm:1 'ENV IMAGE_VERSION=1'
derive localhost/mtm:2 'ENV IMAGE_VERSION=2'
derive localhost/pause:1 'ENTRYPOINT ["sleep", "infinity"]\nCMD []'
podman save --quiet --multi-image-archive --output "$DIR/images.tar" localhost/mtm:1 localhost/mtm:2 localhost/pause:1
go build -ldflags=-w -o "$DIR/bin/" ./cmd/mtmctl
ln -s "$PWD/packaging" "$DIR/home/"`

// kubernetesReport is what a failed test logs.
const kubernetesReport = `set +e; tail -n 5 $DIR/log/*.log; kubectl get pods,pvc -o wide; kubectl get events | tail -n 30
for pod in $(kubectl get pods -o name); do echo "--- $pod"; kubectl logs --tail 60 $pod; done`

// execOverSPDY keeps kubectl exec from using WebSockets. That client begins to read before it has created its streams, so on a busy machine it
// discards the first message, and prints "Unknown stream id" among the command's output.
const execOverSPDY = "KUBECTL_REMOTE_COMMAND_WEBSOCKETS=false"

// startKubernetes starts a cluster of one machine, worker-1, whose namespace default enforces the Pod Security Standard restricted.
func startKubernetes(t *testing.T) *engine {
	if _, err := os.Stat("/sys/fs/cgroup/cpu/cpu.cfs_quota_us"); err != nil {
		skipOutsideCI(t, errors.New("the kubelet of this test needs version 1 of the control groups"))
	}
	e := newEngine(t, kubernetesStandIns, "containerd", "/usr/lib/cni/bridge", "etcd", "kube-apiserver", "kubelet", "coredns", "kubectl", "helm")
	e.build(kubernetesImages)
	script := filepath.Join(e.workDir, "testcluster/manual/testdata/kubernetes.sh")
	e.workDir, e.patience = e.dir+"/home", 6*time.Minute
	e.env = append(e.env, "KUBECONFIG="+e.dir+"/kubeconfig", "CGROUP="+filepath.Base(e.dir), "HOME="+e.workDir,
		fmt.Sprintf("PATH=%s/bin:%s", e.dir, os.Getenv("PATH")), execOverSPDY)
	t.Cleanup(e.removeCgroups)
	e.boot("exec "+script, kubernetesReport)
	e.await("[ -e $DIR/booted ] && kubectl wait --for condition=Ready node/worker-1 && kubectl get serviceaccount default")
	return e
}

// removeCgroups removes the control groups that testdata/kubernetes.sh has made, after their processes have ended.
func (e *engine) removeCgroups() {
	remove := exec.CommandContext(context.Background(), "sh", "-c", `[ ! -e cgroups ] || find $(cat cgroups) -depth -type d -delete`)
	remove.Dir = e.dir
	out, err := remove.CombinedOutput()
	assert.NoError(e.t, err, "%s", out)
}
