package recipes

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"syscall"

	"mtm/testcluster/devcluster"
)

// playSystemctl installs a systemctl that has the test act on the node's processes.
func (m *recipe) playSystemctl() {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := m.systemctl(r.Context(), strings.Split(strings.TrimPrefix(r.URL.Path, "/"), "/")); err != nil {
			_, _ = io.WriteString(w, err.Error())
		}
	}))
	m.t.Cleanup(server.Close)
	m.shim("systemctl", fmt.Sprintf(`exec 3<>/dev/tcp/127.0.0.1/%s; IFS=/
printf 'GET /%%s/%%s HTTP/1.0\r\n\r\n' "$NODE" "$*" >&3
failure=$(sed '1,/^\r$/d' <&3)
[ -z "$failure" ] || { echo "systemctl: $failure" >&2; exit 1; }`, m.port(server.URL)))
}

// systemctl takes the node's number, a verb, and units.
func (m *recipe) systemctl(ctx context.Context, words []string) error {
	id, err := strconv.Atoi(words[0])
	if err != nil || len(words) < 3 {
		return fmt.Errorf("want a verb and a unit: %q", words)
	}
	verb, units := words[1], words[2:]
	if units[0] == "--now" {
		verb, units = map[string]string{"enable": "start", "disable": "stop"}[verb], units[1:]
	}
	for _, unit := range units {
		what, known := map[string]devcluster.What{"mtmd": devcluster.Mtmd, "postgresql": devcluster.Postgres, "mtm-referee": devcluster.Referee}[unit]
		if !known {
			return fmt.Errorf("unknown unit %q", unit)
		}
		if err := m.control(ctx, id, verb, what); err != nil {
			return err
		}
	}
	return nil
}

func (m *recipe) control(ctx context.Context, id int, verb string, what devcluster.What) error {
	dev := m.c.Dev()
	switch verb {
	case "start":
		return dev.StartNode(ctx, id, what)
	case "stop":
		return dev.StopNode(ctx, id, what)
	case "restart":
		if err := dev.StopNode(ctx, id, what); err != nil {
			return err
		}
		return dev.StartNode(ctx, id, what)
	case "reload":
		n := dev.Info(ctx).Nodes[id-1]
		if pid := map[devcluster.What]int{devcluster.Mtmd: n.MtmdPid, devcluster.Postgres: n.PostgresPid}[what]; pid != 0 {
			return syscall.Kill(pid, syscall.SIGHUP)
		}
		return fmt.Errorf("%s does not run", what)
	}
	return fmt.Errorf("unknown verb %q", verb)
}
