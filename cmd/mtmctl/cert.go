package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"mtm"
	"mtm/cert"
)

func newCert() *cobra.Command {
	return group("cert", "Create the cluster's certificate authority and certificates",
		`Nodes and mtmctl authenticate each other with certificates from the cluster's own certificate authority.
Create the authority once ("init"), then a certificate for each node and one named admin for mtmctl ("issue").
Copy to each machine its own certificate and key, and ca.crt. Do not store ca.key on a node.`, newCertInit(), newCertIssue())
}

func newCertInit() *cobra.Command {
	var dir, cluster string
	cmd := &cobra.Command{
		Use: "init", Short: "Create the certificate authority: ca.crt and ca.key", Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := cert.InitCA(dir, cluster); errors.Is(err, os.ErrExist) {
				return fmt.Errorf("%w (nothing was changed)", err)
			} else if err != nil {
				return err
			}
			return showFiles(cmd, filepath.Join(dir, "ca.crt"), filepath.Join(dir, "ca.key"))
		},
	}
	cmd.Flags().StringVar(&dir, "dir", ".", "output directory")
	cmd.Flags().StringVar(&cluster, "cluster", "mtm", "name of the cluster, as in the nodes' configuration")
	return cmd
}

func newCertIssue() *cobra.Command {
	var dir, name string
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
			if err := cert.Issue(dir, name, hosts...); err != nil {
				return err
			}
			return showFiles(cmd, filepath.Join(dir, name+".crt"), filepath.Join(dir, name+".key"))
		},
	}
	cmd.Flags().StringVar(&dir, "dir", ".", "directory with ca.crt and ca.key")
	cmd.Flags().StringVar(&name, "name", "", "certificate name: admin (for mtmctl) or referee")
	cmd.Flags().IntVar(&node, "node", 0, "node ID, as in its mtmd.toml")
	cmd.Flags().StringArrayVar(&hosts, "host", nil, "host name or IP address to include in the certificate; repeatable")
	cmd.MarkFlagsOneRequired("name", "node")
	cmd.MarkFlagsMutuallyExclusive("name", "node")
	return cmd
}

func showFiles(cmd *cobra.Command, crt, key string) error {
	return show(cmd, map[string]string{"cert": crt, "key": key}, func(w io.Writer) { fmt.Fprintf(w, "%s\n%s\n", crt, key) })
}
