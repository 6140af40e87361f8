package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"mtm/admin"
	"mtm/internal/mtm"
	"mtm/internal/network/cert"
	"mtm/testcluster/devcluster"
)

// target is the flags that say which nodes a command is for, and how mtmctl proves who it is.
type target struct {
	nodes         []string
	certDir       string
	ca, crt, key  string
	dev           string
	connections   []*admin.Conn
	needsEachNode bool // each must be given with its number
}

func (t *target) addFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringArrayVar(&t.nodes, "node", admin.SplitNodes(os.Getenv("MTM_NODES")), "node as id=host:port (its peer_listen address); repeatable, or a list with commas or spaces (default $MTM_NODES)")
	node := f.Lookup("node")
	node.Value = nodeList{node.Value}
	if len(t.nodes) == 0 {
		node.DefValue = "" // or the help would show "[]"
	}
	f.StringVar(&t.certDir, "cert-dir", os.Getenv("MTM_CERT_DIR"), "directory with ca.crt, admin.crt and admin.key (default $MTM_CERT_DIR)")
	f.StringVar(&t.ca, "ca", "", "CA certificate file, instead of ca.crt in --cert-dir")
	f.StringVar(&t.crt, "admin-cert", "", "admin certificate file, instead of admin.crt in --cert-dir")
	f.StringVar(&t.key, "admin-key", "", "admin private key file, instead of admin.key in --cert-dir")
	f.StringVar(&t.dev, "dev", "", "directory of a dev cluster; replaces --node and --cert-dir")
}

// nodeList is the value of --node, which takes several nodes at once.
type nodeList struct{ pflag.Value }

func (l nodeList) Set(text string) error {
	nodes := admin.SplitNodes(text)
	if len(nodes) == 0 {
		return errors.New("must be id=host:port")
	}
	for _, n := range nodes {
		if err := l.Value.Set(n); err != nil {
			return err
		}
	}
	return nil
}

// open prepares to call the nodes. The caller calls close.
func (t *target) open() ([]admin.Node, error) {
	if _, err := t.files(); err != nil {
		return nil, err
	}
	nodes, err := t.parse()
	if err != nil {
		return nil, err
	}
	if err := t.dialAll(nodes); err != nil {
		t.close()
		return nil, err
	}
	return nodes, nil
}

func (t *target) dialAll(nodes []admin.Node) (err error) {
	for i, n := range nodes {
		if nodes[i].Admin, err = t.dial(n.Peer, n.ID); err != nil {
			return err
		}
	}
	return nil
}

// dial is open for one node.
func (t *target) dial(peer string, id int) (*admin.Conn, error) {
	files, err := t.files()
	if err != nil {
		return nil, err
	}
	conn, err := admin.Dial(peer, id, files)
	if err == nil {
		t.connections = append(t.connections, conn)
	}
	return conn, err
}

func (t *target) close() {
	for _, c := range t.connections {
		c.Close()
	}
}

// files are the operator's certificates.
func (t *target) files() (cert.Files, error) {
	dir := t.certDir
	if t.dev != "" {
		dir = filepath.Join(t.dev, "certs")
	}
	if dir == "" && (t.ca == "" || t.crt == "" || t.key == "") {
		return cert.Files{}, usageError{errors.New("no admin certificate specified: use --cert-dir, or --ca, --admin-cert and --admin-key")}
	}
	files := cert.In(dir, identityIn(dir))
	for _, one := range []struct{ flag, path *string }{{&t.ca, &files.CA}, {&t.crt, &files.Cert}, {&t.key, &files.Key}} {
		if *one.flag != "" {
			*one.path = *one.flag
		}
	}
	return files, nil
}

// identityIn names the certificate that mtmctl shows from dir: the operator's, or the node's in a directory that has only one node's key. So
// a node's container needs no operator's key for the calls that nodes may make themselves.
func identityIn(dir string) string {
	var names []string
	has := func(name string) bool {
		_, err := os.Lstat(cert.In(dir, name).Key)
		return err == nil
	}
	for id := 1; id <= mtm.MaxNodes; id++ {
		if name := cert.NodeName(id); has(name) {
			names = append(names, name)
		}
	}
	if len(names) != 1 || has(cert.AdminName) {
		return cert.AdminName
	}
	return names[0]
}

// parse reads --node, or asks the dev cluster.
func (t *target) parse() ([]admin.Node, error) {
	if t.dev != "" {
		c, err := devcluster.Open(t.dev)
		if err != nil {
			return nil, err
		}
		nodes, done, err := c.AdminNodes()
		if err != nil {
			return nil, err
		}
		done()
		return nodes, nil
	}
	if len(t.nodes) == 0 {
		return nil, usageError{errors.New("which nodes? Specify --node id=host:port for each, or set $MTM_NODES")}
	}
	nodes, err := admin.ParseNodes(t.nodes, t.needsEachNode)
	if err != nil {
		return nil, usageError{fmt.Errorf("--node %w", err)}
	}
	return nodes, nil
}
