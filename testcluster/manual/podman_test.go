package manual

import (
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
default_ulimits = ["nofile=4096:4096", "nproc=4096:4096"]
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

// engineBoot is process 1 of the engine's namespaces. It ends, and all containers with it, when its input does.
const engineBoot = `mount -t proc proc /proc; mount -t tmpfs none /run; mount -t tmpfs none /dev/shm; ip link set lo up
podman system service --time 0 "$DOCKER_HOST" &
read -r _`

// engineStandIns are functions of bash for the page's commands. The image is built before, where packages can be fetched.
const engineStandIns = `
make() { [ "$*" = image ]; }
docker() { [ "$1" = compose ] && shift && COMPOSE_FILE=$COMPOSE_FILE:$DIR/shares.yaml docker-compose "$@"; }
`

// engine is a machine for containers: podman's service in namespaces of its own, whose network reaches nothing else.
type engine struct {
	t       *testing.T
	dir     string
	env     []string
	pid     int
	exports string // the export commands so far
}

func startEngine(t *testing.T) *engine {
	for _, program := range []string{"podman", "docker-compose", "debootstrap"} {
		_, err := exec.LookPath(program)
		skipOutsideCI(t, err)
	}
	if os.Geteuid() != 0 {
		skipOutsideCI(t, errors.New("containers need root"))
	}
	e := &engine{t: t, dir: sharedTempDir(t)}
	for name, text := range podmanFiles {
		require.NoError(t, os.WriteFile(filepath.Join(e.dir, name), []byte(strings.ReplaceAll(text, "@", e.dir)), 0o644))
	}
	e.env = append(environment(), "CONTAINERS_CONF="+e.dir+"/containers.conf", "CONTAINERS_STORAGE_CONF="+e.dir+"/storage.conf",
		"CONTAINERS_REGISTRIES_CONF="+e.dir+"/registries.conf", "DOCKER_HOST=unix://"+e.dir+"/socket", "DOCKER_CONFIG="+e.dir,
		"HAPROXY_IMAGE=localhost/base", "DIR="+e.dir, "PSQLRC="+os.DevNull)
	e.buildImages()

	boot := exec.CommandContext(context.Background(), "bash", "-euc", engineBoot)
	boot.Env, boot.SysProcAttr = e.env, &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWPID | syscall.CLONE_NEWNET | syscall.CLONE_NEWIPC, Unshareflags: syscall.CLONE_NEWNS,
	}
	power, err := boot.StdinPipe()
	require.NoError(t, err)
	require.NoError(t, boot.Start())
	e.pid = boot.Process.Pid
	t.Cleanup(func() {
		if t.Failed() {
			out, _ := e.try(`podman ps -a; for c in $(podman ps -a --format '{{.Names}}'); do echo "--- $c"; podman logs --tail 25 $c; done
				tail -v /run/containers/networks/aardvark-dns/*`)
			t.Log(out)
		}
		_, _ = e.try("podman rm --all --force --time 0") // or their control groups stay
		_ = power.Close()
		_ = boot.Wait()
	})
	e.await("podman --remote --url $DOCKER_HOST version")
	return e
}

func (e *engine) buildImages() {
	ctx, cancel := context.WithTimeout(e.t.Context(), buildPatience)
	defer cancel()
	build := exec.CommandContext(ctx, "bash", "-euc", `podman import --quiet "$(scripts/base-image.sh)" localhost/base
		make image ENGINE=podman BASE=localhost/base BUILD_FLAGS='--network host --pull-never'`)
	build.Dir, build.Env, build.SysProcAttr = checkout, e.env, &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
	out, err := build.CombinedOutput()
	require.NoError(e.t, err, "%s", out)
}

// try runs commands in the checkout, and returns their output and exit code.
func (e *engine) try(block string) (string, int) {
	script := engineStandIns + e.exports + block
	for line := range strings.Lines(block) {
		if strings.HasPrefix(line, "export ") {
			e.exports += line
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	dir, err := filepath.Abs(checkout)
	require.NoError(e.t, err)
	cmd := exec.CommandContext(ctx, "nsenter", "--target", strconv.Itoa(e.pid), "--mount", "--pid", "--ipc", "--net",
		"bash", "-euo", "pipefail", "-c", `cd "$0"; `+script, dir)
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
		require.Less(e.t, time.Since(began), patience, "%s\n%s", block, out)
	}
}
