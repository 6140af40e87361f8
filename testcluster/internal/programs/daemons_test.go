package programs

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// daemons are the processes of the instance that uses one node. They write to one log, whose end a failed test shows.
type daemons struct {
	*Site
	t       *testing.T
	node    int
	log     *os.File
	running []*exec.Cmd
}

func newDaemons(t *testing.T, s *Site, node int) *daemons {
	log, err := os.Create(filepath.Join(s.dir, "daemons.log"))
	require.NoError(t, err)
	d := &daemons{Site: s, t: t, node: node, log: log}
	t.Cleanup(func() {
		d.stop()
		require.NoError(t, log.Close())
		if text, err := os.ReadFile(log.Name()); err == nil && t.Failed() {
			t.Logf("%s on node %d:\n%s", s.Name, node, tail(text))
		}
	})
	return d
}

func (d *daemons) launch(words ...string) {
	cmd := d.command(context.Background(), words...)
	cmd.Stdout, cmd.Stderr = d.log, d.log
	require.NoError(d.t, cmd.Start())
	d.running = append(d.running, cmd)
}

func (d *daemons) stop() {
	for _, cmd := range d.running {
		_ = cmd.Process.Kill() // it may have ended with its database
		_ = cmd.Wait()
	}
	d.running = nil
}

// configure writes a file in which each {name} is replaced. The arguments are pairs of a name and its value.
func (d *daemons) configure(file, text string, pairs ...string) {
	pairs = append(pairs, "{root}", d.root, "{dir}", d.dir, "{node}", strconv.Itoa(d.node), "{dbhost}", d.host, "{dbport}", d.port, "{db}", d.Database())
	require.NoError(d.t, d.write(file, strings.NewReplacer(pairs...).Replace(text)))
}

// freePort is a port of 127.0.0.1 on which nobody listens.
func (d *daemons) freePort() string {
	listener, err := net.ListenTCP("tcp4", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	require.NoError(d.t, err)
	defer listener.Close() //nolint:errcheck // nobody has connected
	_, port, err := net.SplitHostPort(listener.Addr().String())
	require.NoError(d.t, err)
	return port
}

// output returns what a command prints. Its error includes both outputs.
func output(cmd *exec.Cmd) ([]byte, error) {
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s: %w\n%s\n%s", cmd, err, tail(out), tail(stderr.Bytes()))
	}
	return out, nil
}

// pause is the time between two attempts.
func pause(ctx context.Context) {
	select {
	case <-ctx.Done():
	case <-time.After(200 * time.Millisecond):
	}
}

// await polls until the condition returns nil.
func await(t *testing.T, what string, condition func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	for err := condition(ctx); err != nil; err = condition(ctx) {
		require.NoError(t, ctx.Err(), "waiting for %s: %v", what, err)
		pause(ctx)
	}
}

// api is a program's HTTP interface.
type api struct {
	port   string
	header http.Header
}

// client uses no proxy, and never repeats a request, as it might on a reused connection.
var client = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}

// call sends JSON, and decodes the answer into result unless that is nil.
func (a api) call(ctx context.Context, method, path string, body, result any) error {
	var sent []byte
	if body != nil {
		var err error
		if sent, err = json.Marshal(body); err != nil {
			return err
		}
	}
	request, err := http.NewRequestWithContext(ctx, method, "http://127.0.0.1:"+a.port+path, bytes.NewReader(sent))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	for name := range a.header {
		request.Header.Set(name, a.header.Get(name))
	}
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close() //nolint:errcheck // it is only read
	answer, err := io.ReadAll(response.Body)
	switch {
	case err != nil:
		return err
	case response.StatusCode >= http.StatusMultipleChoices:
		return fmt.Errorf("%s %s: %s: %.500s", method, path, response.Status, answer)
	case result == nil:
		return nil
	}
	return json.Unmarshal(answer, result)
}

type object = map[string]any
