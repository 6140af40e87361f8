package main

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"mtm/internal/mtm"
	"mtm/internal/network/cert"
)

const replaceAuthority = `Replace the authority: see "Replacing the certificate authority" in the manual`

func newCert() *cobra.Command {
	return group("cert", "Create the cluster's certificate authority and certificates",
		`Nodes and mtmctl authenticate each other with certificates from the cluster's own certificate authority.
"bundle" makes all that "mtmctl setup" needs. By hand: create the authority once ("init"), then a
certificate for each node and one named admin for mtmctl ("issue").
Copy to each machine its own certificate and key, and ca.crt. Do not store ca.key on a node.`, newCertBundle(), newCertInit(), newCertIssue())
}

// certFlags is the flags that both commands have.
type certFlags struct {
	change
	dir, dev string
}

func (c *certFlags) addDirFlags(cmd *cobra.Command, help string) {
	cmd.Flags().StringVar(&c.dir, "dir", ".", help)
	cmd.Flags().StringVar(&c.dev, "dev", "", "directory of a dev cluster, whose certificates are meant; replaces --dir")
	cmd.MarkFlagsMutuallyExclusive("dir", "dev")
}

func (c *certFlags) directory() string {
	if c.dev != "" {
		return filepath.Join(c.dev, "certs")
	}
	return c.dir
}

func newCertInit() *cobra.Command {
	var flags certFlags
	var cluster string
	cmd := &cobra.Command{
		Use: "init", Short: "Create the certificate authority: ca.crt and ca.key", Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			dir, initCA := flags.directory(), cert.InitCA
			if flags.dryRun {
				initCA = cert.CheckInitCA
			}
			if err := initCA(dir, cluster); errors.Is(err, os.ErrExist) {
				return fmt.Errorf("%w (nothing was changed)", err)
			} else if err != nil {
				return err
			}
			if flags.dryRun {
				return showDryRun(cmd, "create ca.crt and ca.key in "+dir)
			}
			return showFiles(cmd, filepath.Join(dir, "ca.crt"), filepath.Join(dir, "ca.key"))
		},
	}
	flags.addFlags(cmd)
	flags.addDirFlags(cmd, "output directory")
	cmd.Flags().StringVar(&cluster, "cluster", "mtm", "name of the cluster, as in the nodes' configuration")
	return withExitCodes(cmd)
}

func newCertIssue() *cobra.Command {
	var flags certFlags
	var name string
	var node int
	var hosts []string
	cmd := &cobra.Command{
		Use: "issue", Short: "Issue or renew the certificate of a node, of mtmctl (admin), or of the referee", Args: noArgs,
		Example: "  mtmctl cert issue --dir certs --node 1 --host db1.example.com --host 10.0.0.1\n" +
			"  mtmctl cert issue --dir certs --name admin\n  mtmctl cert issue --dir certs --name referee --host db3.example.com",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cmd.Flags().Changed("node") {
				if !mtm.NodeID(node).Valid() {
					return usageError{fmt.Errorf("--node %d: must be 1 to %d", node, mtm.MaxNodes)}
				}
				name = cert.NodeName(node)
			}
			return flags.issue(cmd, name, hosts)
		},
	}
	flags.addDestructiveFlags(cmd)
	flags.addDirFlags(cmd, "directory with ca.crt and ca.key")
	cmd.Flags().StringVar(&name, "name", "", "certificate name: admin (for mtmctl) or referee")
	cmd.Flags().IntVar(&node, "node", 0, "node ID, as in its mtmd.toml")
	cmd.Flags().StringArrayVar(&hosts, "host", nil, "host name or IP address to include in the certificate; repeatable (default: those of the certificate that it renews)")
	cmd.MarkFlagsOneRequired("name", "node")
	cmd.MarkFlagsMutuallyExclusive("name", "node")
	return withExitCodes(cmd, exitDeclined)
}

// issue asks before a renewal, which replaces the key.
func (c *certFlags) issue(cmd *cobra.Command, name string, hosts []string) error {
	dir := c.directory()
	if err := cert.CheckIssue(dir, name); err != nil {
		return err
	}
	if authority, err := os.ReadFile(cert.In(dir, name).CA); err == nil && cert.AuthoritiesEnd(authority).Before(time.Now()) {
		return fmt.Errorf("the certificate authority in %s has expired, and so would the certificate. %s", dir, replaceAuthority)
	}
	crt, key := filepath.Join(dir, name+".crt"), filepath.Join(dir, name+".key")
	_, err := os.Lstat(key)
	switch renews := err == nil; {
	case c.dryRun && renews:
		return showDryRun(cmd, "replace "+crt+" and "+key)
	case c.dryRun:
		return showDryRun(cmd, "create "+crt+" and "+key)
	case renews:
		if err := c.confirmOnTerminal(cmd, "Replace "+crt+" and its key?"); err != nil {
			return err
		}
	}
	if len(hosts) == 0 {
		hosts = hostsIn(crt)
	}
	if err := cert.Issue(dir, name, hosts...); err != nil {
		return err
	}
	return showFiles(cmd, crt, key)
}

// hostsIn lists the host names and addresses in a certificate file. One that is missing or damaged has none.
func hostsIn(path string) []string {
	text, _ := os.ReadFile(path)
	block, _ := pem.Decode(text)
	if block == nil {
		return nil
	}
	old, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return nil
	}
	hosts := old.DNSNames
	for _, ip := range old.IPAddresses {
		hosts = append(hosts, ip.String())
	}
	return hosts
}

func showFiles(cmd *cobra.Command, crt, key string) error {
	return show(cmd, map[string]string{"cert": crt, "key": key}, func(w io.Writer) {
		printLine(w, crt)
		printLine(w, key)
	})
}
