package manual

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// podmanFiles configure a podman that keeps all it has in the directory @. The limits are those that any root may set.
var podmanFiles = map[string]string{
	"containers.conf": `[containers]
default_ulimits = ["nofile=4096:4096", "nproc=4096:4096", "core=4096:4096"]
log_driver = "k8s-file"
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
tmp_dir = "@/tmp"
[network]
network_backend = "netavark"
network_config_dir = "@/networks"
`,
	"storage.conf":    "[storage]\ndriver = \"overlay\"\ngraphroot = \"@/images\"\nrunroot = \"@/run\"\n",
	"config.json":     "{}", // of Docker's client
	"registries.conf": "",   // no short name is looked for anywhere
	// Linux shares the processor among control groups and sessions. By default, all containers together get as much as one backend of another test.
	"shares.yaml": "services: {db1: &node {cgroup_parent: /, cpu_shares: 8192}, db2: *node, db3: *node}",
}

// podmanBoot is process 1 of the engine's namespaces. It ends, and all containers with it, when its input does.
// podman's bridge takes the lowest MAC address of its ports, which can change whenever a container comes or goes. arp_notify announces the
// change. Otherwise the containers reach no DNS until their ARP entries expire.
const podmanBoot = `mount -t proc proc /proc; mount -t tmpfs none /run; mount -t tmpfs none /dev/shm; ip link set lo up
echo 1 >/proc/sys/net/ipv4/conf/default/arp_notify
podman system service --time 0 "$DOCKER_HOST" &
read -r _`

// podmanStandIns are functions of bash for the page's commands. The image is built before, where packages can be fetched.
const podmanStandIns = `
make() { [ "$*" = image ]; }
docker() { if [ "$1" = compose ]; then COMPOSE_FILE=$COMPOSE_FILE:$DIR/shares.yaml docker-compose "${@:2}"; else podman "$@"; fi; }
`

// engine is a machine for containers, in namespaces of its own, whose network reaches nothing else. It runs podman's service, or Kubernetes.
type engine struct {
	t        *testing.T
	dir      string
	env      []string
	pid      int
	workDir  string
	patience time.Duration // bounds each command and wait
	standIns string        // functions of bash that replace some of the page's commands
}

// newEngine builds the images localhost/base and localhost/mtm. programs are those that the test needs besides.
func newEngine(t *testing.T, standIns string, programs ...string) *engine {
	for _, program := range append(programs, "podman", "debootstrap") {
		_, err := exec.LookPath(program)
		skipOutsideCI(t, err)
	}
	if os.Geteuid() != 0 {
		skipOutsideCI(t, errors.New("containers need root"))
	}
	workDir, err := filepath.Abs(checkout)
	require.NoError(t, err)
	e := &engine{t: t, dir: sharedTempDir(t), workDir: workDir, patience: patience, standIns: standIns}
	for name, text := range podmanFiles {
		e.write(name, strings.ReplaceAll(text, "@", e.dir))
	}
	e.env = append(environment(), "CONTAINERS_CONF="+e.dir+"/containers.conf", "CONTAINERS_STORAGE_CONF="+e.dir+"/storage.conf",
		"CONTAINERS_REGISTRIES_CONF="+e.dir+"/registries.conf", "DOCKER_HOST=unix://"+e.dir+"/socket", "DOCKER_CONFIG="+e.dir,
		"HAPROXY_IMAGE=localhost/base", "DIR="+e.dir, "PSQLRC="+os.DevNull)
	e.build(`podman import --quiet "$(scripts/base-image.sh)" localhost/base
		make image ENGINE=podman BASE=localhost/base BUILD_FLAGS='--network host --pull-never'`)
	return e
}

// write makes a file in the engine's directory.
func (e *engine) write(name, text string) {
	require.NoError(e.t, os.WriteFile(filepath.Join(e.dir, name), []byte(text), 0o644))
}

// build runs commands in the checkout, outside the engine, where packages can be fetched.
func (e *engine) build(script string) {
	ctx, cancel := context.WithTimeout(e.t.Context(), buildPatience)
	defer cancel()
	build := exec.CommandContext(ctx, "bash", "-euc", script)
	build.Dir, build.Env, build.SysProcAttr = checkout, e.env, &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
	out, err := build.CombinedOutput()
	require.NoError(e.t, err, "%s", out)
}

// boot starts process 1 of the engine's namespaces, and ends it with the test. If the test has failed, it first logs the output of report.
func (e *engine) boot(script, report string) {
	boot := exec.CommandContext(context.Background(), "bash", "-euc", script)
	var output bytes.Buffer
	boot.Env, boot.Stdout, boot.Stderr, boot.SysProcAttr = e.env, &output, &output, &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWPID | syscall.CLONE_NEWNET | syscall.CLONE_NEWIPC | syscall.CLONE_NEWUTS, Unshareflags: syscall.CLONE_NEWNS,
	}
	power, err := boot.StdinPipe()
	require.NoError(e.t, err)
	require.NoError(e.t, boot.Start())
	e.pid = boot.Process.Pid
	e.t.Cleanup(func() {
		if e.t.Failed() {
			out, _ := e.try(report)
			e.t.Log(out)
		}
		_ = power.Close()
		if _ = boot.Wait(); e.t.Failed() {
			e.t.Log(output.String())
		}
	})
}

func startPodman(t *testing.T) *engine {
	e := newEngine(t, podmanStandIns, "docker-compose")
	e.boot(podmanBoot, `podman ps -a; for c in $(podman ps -a --format '{{.Names}}'); do echo "--- $c"; podman logs --tail 25 $c; done
		tail -v /run/containers/networks/aardvark-dns/*; podman rm --all --force --time 0`)
	t.Cleanup(func() {
		if !t.Failed() {
			_, _ = e.try("podman rm --all --force --time 0") // or their control groups stay
		}
	})
	e.await("podman --remote --url $DOCKER_HOST version")
	return e
}

// try runs commands in the engine, and returns their output and exit code. Later commands see the variables of its export commands.
func (e *engine) try(block string) (string, int) {
	ctx, cancel := context.WithTimeout(context.Background(), e.patience)
	defer cancel()
	script := `cd "$0"; [ ! -e "$DIR/exported" ] || . "$DIR/exported"` + e.standIns + block
	if strings.Contains(block, "export ") {
		script += "\nexport -p >\"$DIR/exported\""
	}
	cmd := exec.CommandContext(ctx, "nsenter", "--target", strconv.Itoa(e.pid), "--mount", "--pid", "--ipc", "--net",
		"bash", "-euo", "pipefail", "-c", script, e.workDir)
	cmd.Env, cmd.WaitDelay = e.env, time.Second
	out, err := cmd.CombinedOutput()
	require.NotNil(e.t, cmd.ProcessState, "%v", err)
	return strings.TrimSpace(string(out)), cmd.ProcessState.ExitCode()
}

// run is try for commands that must succeed.
func (e *engine) run(format string, args ...any) string {
	e.t.Helper()
	began, block := time.Now(), fmt.Sprintf(format, args...)
	out, code := e.try(block)
	require.Zero(e.t, code, "%s\n%s", block, out)
	e.t.Logf("%.1f s: %s", time.Since(began).Seconds(), block)
	return out
}

// await repeats commands until they succeed.
func (e *engine) await(format string, args ...any) string {
	e.t.Helper()
	tick := time.NewTicker(500 * time.Millisecond)
	defer tick.Stop()
	began, block := time.Now(), fmt.Sprintf(format, args...)
	for ; ; <-tick.C {
		out, code := e.try(block)
		if code == 0 {
			e.t.Logf("%.1f s: %s", time.Since(began).Seconds(), block)
			return out
		}
		require.Less(e.t, time.Since(began), e.patience, "%s\n%s", block, out)
	}
}
