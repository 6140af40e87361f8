package setup

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"mtm/admin/conffile"
	"mtm/logrep/conninfo"
)

const (
	defaultCluster = "mtm"
	defaultDataDir = "/var/lib/mtm"
	configHeader   = "# Settings of mtmd; \"mtmd --help\" lists all. mtmctl setup keeps what is set here.\n"
)

// configFile is mtmd.toml, and the lines that setup adds to it.
type configFile struct {
	path    string
	text    []byte            // nil: there is no file
	decoded string            // text in UTF-8, without a byte order mark
	values  map[string]string // top-level keys, with those that are added
	added   []string          // keys
	lines   []string          // their lines
}

func readConfig(path string) (*configFile, error) {
	c := &configFile{path: path, values: map[string]string{}}
	file, err := conffile.Read(path)
	if _, unreadable := errors.AsType[*os.PathError](err); errors.Is(err, os.ErrNotExist) {
		return c, nil
	} else if unreadable {
		return nil, err
	} else if err != nil {
		return nil, refuse("%w", err)
	}
	c.text, c.decoded, c.values = file.Content, file.Text, file.Values.Given()
	return c, nil
}

func (c *configFile) isReferee() bool { return c.values["referee"] == conffile.BeReferee }

// name is the name that the machine's certificate must have; empty if the file does not say what the machine is.
func (c *configFile) name() string {
	if c.isReferee() {
		return Bundle{}.name()
	} else if id, _ := strconv.Atoi(c.values["node_id"]); id != 0 {
		return Bundle{Node: id}.name()
	}
	return ""
}

// file is the value of a setting that names a file. systemd starts mtmd in the root directory.
func (c *configFile) file(key string) string { return filepath.Join("/", c.values[key]) }

func (c *configFile) setLiteral(key, value, literal string) {
	if _, set := c.values[key]; !set {
		c.values[key] = value
		c.added, c.lines = append(c.added, key), append(c.lines, key+" = "+literal)
	}
}

// setDefault adds a string setting, unless the file has it.
func (c *configFile) setDefault(key, value string) {
	literal, _ := json.Marshal(value) // JSON's escapes are a subset of TOML's
	c.setLiteral(key, value, string(literal))
}

// complete adds what the bundle knows and the file lacks. server is the start of a connection string.
func (c *configFile) complete(p *Plan, b *Bundle, server string) error {
	working := c.name() != ""
	if working && c.name() != b.name() {
		return refuse("%s configures %s, but the bundle is for %s: use this machine's bundle", c.path, c.name(), b.name())
	}
	if b.Node == 0 {
		c.setLiteral("referee", "true", "true")
	} else {
		c.setLiteral("node_id", strconv.Itoa(b.Node), strconv.Itoa(b.Node))
	}
	if c.name() != b.name() {
		return refuse("%s: setting node_id or referee contradicts the bundle, which is for %s: remove that line", c.path, b.name())
	}
	if c.setDefault("cluster", b.Cluster); c.values["cluster"] != b.Cluster {
		return refuse("%s configures cluster %q, but the bundle is for cluster %q", c.path, c.values["cluster"], b.Cluster)
	}
	c.setDefault("data_dir", defaultDataDir)
	certs := filepath.Join(filepath.Dir(c.path), "certs")
	c.setDefault("tls_ca", filepath.Join(certs, "ca.crt"))
	c.setDefault("tls_cert", filepath.Join(certs, b.name()+".crt"))
	c.setDefault("tls_key", filepath.Join(certs, b.name()+".key"))
	// A configuration that is in use keeps its default addresses, which are on loopback.
	if !working {
		c.setAddresses(b)
	}
	if b.Node == 0 {
		return nil
	}
	c.setDefault("postgres", fmt.Sprintf("%s user=%s dbname=%s password=%s", server, role, conninfo.Quote(b.Database), conninfo.Quote(b.Password)))
	if address := cmp.Or(c.values["peer_advertise"], c.values["peer_listen"]); address != b.Address {
		p.keep("%s: the node's address is %q; the bundle has %q", c.path, address, b.Address)
	}
	if b.Referee != "" {
		if c.setDefault("referee", b.Referee); c.values["referee"] != b.Referee {
			p.keep("%s: referee is %q; the bundle has %q", c.path, c.values["referee"], b.Referee)
		}
	}
	return nil
}

func (c *configFile) setAddresses(b *Bundle) {
	_, port, _ := net.SplitHostPort(b.Address)
	c.setDefault("peer_listen", "0.0.0.0:"+port)
	if b.Node != 0 {
		c.setDefault("peer_advertise", b.Address)
		c.setDefault("listen", "0.0.0.0:5433")
	}
}

// completed is the new content. The added lines come first, because a key at the end could belong to a table.
func (c *configFile) completed() []byte {
	text := strings.Join(c.lines, "\n") + "\n"
	if c.text == nil {
		return []byte(configHeader + text)
	}
	return []byte(text + "\n" + c.decoded)
}
