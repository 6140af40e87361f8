package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"mtm/testcluster/devcluster"
)

func newDevcluster() *cobra.Command {
	cmd := group("devcluster", "Run a whole cluster on this machine",
		`devcluster runs a cluster in one directory, for evaluation and testing: one PostgreSQL server and one mtmd per
node, on free loopback ports, with a fault-injection proxy on every link between nodes. When run as root, it
runs PostgreSQL as the user postgres.`,
		newDevStart(), newDevInfo(), newDevURL(), newDevStop(), newDevStartNode(), newDevAddNode(), newDevAddReferee(),
		newDevAct("kill", "Kill a node's processes with SIGKILL", "PostgreSQL is killed with all its children, as in a power cut.", (*devcluster.Cluster).Kill),
		newDevAct("freeze", "Suspend a node's processes with SIGSTOP", "Their connections stay open, but they do not respond.", (*devcluster.Cluster).Freeze),
		newDevAct("thaw", "Resume a node's frozen processes", "", (*devcluster.Cluster).Thaw),
		newDevPartition(), newDevSlow(), newDevHeal(), newDevCompare(), newDevDestroy(), newDevProxy())
	cmd.PersistentFlags().String("dir", "", "directory of the cluster (required); --dev means the same")
	cmd.SetGlobalNormalizationFunc(devIsDir)
	cmd.MarkPersistentFlagRequired("dir") //nolint:errcheck // the flag is there
	return cmd
}

func dirOf(cmd *cobra.Command) string {
	dir, _ := cmd.Flags().GetString("dir")
	return dir
}

func progress(cmd *cobra.Command) func(string, ...any) {
	return func(format string, args ...any) { fmt.Fprintf(cmd.ErrOrStderr(), format+"\n", args...) }
}

func newDevStart() *cobra.Command {
	o := devcluster.Options{ClosedPort: true}
	var flags change
	cmd := &cobra.Command{
		Use: "start", Short: "Create and start a cluster, or restart a stopped one", Args: noArgs,
		Long: `start creates the nodes in --dir, which must be empty or absent, waits until all are online, prints their
addresses, and leaves them running. If --dir contains a stopped cluster ("stop --all"), start restarts it.

PostgreSQL's own port admits only superusers and roles with REPLICATION, and those for which --hba has a line.`,
		Example: "  mtmctl devcluster start --dir /tmp/dc --nodes 3 --set shared_buffers=64MB\n" +
			"  psql \"$(mtmctl devcluster url --dir /tmp/dc --node 1)\"",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if o.Referee && o.Nodes != 2 {
				return usageError{fmt.Errorf("--referee: a referee is for two nodes, but --nodes is %d", o.Nodes)}
			}
			if flags.dryRun {
				return dryRunStart(cmd, o)
			}
			o.Progress = progress(cmd)
			self, err := os.Executable()
			if err != nil {
				return err
			}
			o.ProxyCommand = []string{self, "devcluster", "proxy"}
			c, err := startOrResume(cmd, o)
			if err != nil {
				return err
			}
			return showInfo(cmd, c)
		},
	}
	f := cmd.Flags()
	f.IntVar(&o.Nodes, "nodes", 3, "number of nodes, 1 to 16")
	f.BoolVar(&o.Referee, "referee", false, "add a referee; requires --nodes 2")
	f.StringArrayVar(&o.PgBins, "pg-bin", nil, "PostgreSQL bin directory; repeatable, one per node; the last applies to the remaining nodes")
	f.StringVar(&o.Database, "database", "postgres", "the main database; created if missing")
	f.StringVar(&o.Locale, "locale", "C", "locale of the databases")
	f.StringArrayVar(&o.Settings, "set", nil, "key=value for postgresql.conf; repeatable")
	f.StringVar(&o.Mtmd, "mtmd", "", "path of mtmd (default: $MTM_MTMD, beside mtmctl, in PATH, or built from source)")
	f.StringArrayVar(&o.MtmdSettings, "mtmd-set", nil, "key=value for mtmd.toml; repeatable")
	f.StringArrayVar(&o.HBA, "hba", nil, "line to prepend to pg_hba.conf; repeatable (other logins use trust)")
	f.BoolVar(&o.PostgresOnly, "postgres-only", false, "start PostgreSQL only")
	f.Var(&o.Route, "route", routeUsage)
	f.BoolVar(&o.AllDatabases, "all-databases", true, allDatabasesUsage)
	f.BoolVar(&o.Aged, "aged", false, "give the nodes a history: different OIDs, epochs and timelines, another time zone and date style; the last node is a copy")
	f.BoolVar(&o.NoInit, "no-init", false, "start mtmd, but do not run init-cluster")
	f.BoolVar(&o.Socket, "socket", false, "apply only the \"local\" lines of --hba to the gateway, which uses a Unix socket in the node's directory")
	f.BoolVar(&o.OwnCPUs, "own-cpus", false, "for benchmarks: pin nodes to separate CPUs, if there are enough, and keep their processes from preempting each other")
	f.BoolVar(&o.EqualCPU, "equal-cpu", false, "for benchmarks: give each node an equal share of CPU time (root only)")
	f.IntVar(&o.SpareWAL, "spare-wal", 0, "for benchmarks: 16 MiB WAL segments to preallocate per node, 0 to 254 (creating one stalls commits)")
	f.BoolVar(&o.NoProxy, "no-proxy", false, "for benchmarks: connect peers directly, without the fault proxy; network faults are unavailable")
	flags.addFlags(cmd)
	return withExitCodes(cmd)
}

// startOrResume makes a cluster, or starts one again that is there and was stopped.
func startOrResume(cmd *cobra.Command, o devcluster.Options) (*devcluster.Cluster, error) {
	c, err := devcluster.Open(dirOf(cmd))
	if err != nil {
		return devcluster.Start(cmd.Context(), dirOf(cmd), o)
	}
	if err := checkStopped(cmd, c); err != nil {
		return nil, err
	}
	o.Progress("restarting the cluster in %s", c.Dir())
	return c, c.StartAll(cmd.Context())
}

func newDevInfo() *cobra.Command {
	return devCommand("info", "Show nodes, addresses, processes and files", "",
		func(cmd *cobra.Command, c *devcluster.Cluster) error { return showInfo(cmd, c) })
}

func newDevURL() *cobra.Command {
	var node int
	var direct bool
	cmd := devCommand("url", "Print the connection URL of a node, for psql and drivers", "",
		func(cmd *cobra.Command, c *devcluster.Cluster) error {
			for _, n := range c.Info(cmd.Context()).Nodes {
				if n.ID != node {
					continue
				}
				url := n.URL
				if direct {
					url = n.PgURL
				}
				return show(cmd, map[string]string{"url": url}, func(w io.Writer) { fmt.Fprintln(w, url) })
			}
			return fmt.Errorf("no node %d in %s", node, c.Dir())
		})
	cmd.Flags().IntVar(&node, "node", 1, "node ID")
	cmd.Flags().BoolVar(&direct, "direct", false, "print the URL of PostgreSQL instead of the gateway")
	return cmd
}

// devCommand is one that acts on a cluster that is there.
func devCommand(use, short, long string, do func(*cobra.Command, *devcluster.Cluster) error) *cobra.Command {
	return &cobra.Command{
		Use: use, Short: short, Long: long, Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			c, err := devcluster.Open(dirOf(cmd))
			if err != nil {
				return err
			}
			return do(cmd, c)
		},
	}
}

func showInfo(cmd *cobra.Command, c *devcluster.Cluster) error {
	info := c.Info(cmd.Context())
	return show(cmd, info, func(w io.Writer) {
		t := newTextTable(w, "NODE", "STATUS", "URL", "POSTGRESQL", "VERSION", "HTTP", "MTMD PID", "PG PID")
		for _, n := range info.Nodes {
			t.row(numberCell(n.ID), n.Status, n.URL, n.PgURL, n.PgVersion, n.HTTP, pid(n.MtmdPid), pid(n.PostgresPid))
		}
		if r := info.Referee; r != nil {
			t.row("referee", r.Status, "", "", "", r.HTTP, pid(r.MtmdPid), "")
		}
		t.flush()
	})
}

func pid(p int) string {
	if p == 0 {
		return "-"
	}
	return strconv.Itoa(p)
}

// nodeFlags are --node and --what.
func nodeFlags(cmd *cobra.Command, node *int, what *string) {
	cmd.Flags().IntVar(node, "node", 0, "node ID (required, except with --what referee)")
	cmd.Flags().StringVar(what, "what", "both", "processes to act on: mtmd, postgres or both; or referee, without --node")
}

func checkWhat(what string) (devcluster.What, error) {
	w := devcluster.What(what)
	if err := w.Check(); err != nil {
		return "", usageError{fmt.Errorf("--what %w", err)}
	}
	return w, nil
}

// newDevAct is a command that does one thing to processes of one node.
func newDevAct(use, short, long string, act func(*devcluster.Cluster, context.Context, int, devcluster.What) error) *cobra.Command {
	var node int
	var what string
	cmd := devCommand(use, short, long, func(cmd *cobra.Command, c *devcluster.Cluster) error {
		w, err := checkWhat(what)
		if err != nil {
			return err
		}
		return act(c, cmd.Context(), node, w)
	})
	nodeFlags(cmd, &node, &what)
	needNode(cmd, &node, &what)
	return devChange(cmd, devSilent, func(c *devcluster.Cluster) (string, error) {
		return planAct(c, strings.TrimSuffix(use, "-node"), node, what)
	})
}

// needNode refuses a command that says neither which node nor that the referee is meant.
func needNode(cmd *cobra.Command, node *int, what *string) {
	cmd.PreRunE = func(cmd *cobra.Command, _ []string) error {
		if all, _ := cmd.Flags().GetBool("all"); !all && *node == 0 && devcluster.What(*what) != devcluster.Referee {
			return usageError{errors.New("which node? Specify --node, or --what referee")}
		}
		return nil
	}
}

func newDevStop() *cobra.Command {
	var node int
	var what string
	var all bool
	cmd := devCommand("stop", "Shut down a node's processes, or the whole cluster", "The data is kept. Restart with start-node or start.",
		func(cmd *cobra.Command, c *devcluster.Cluster) error {
			w, err := checkWhat(what)
			if err != nil {
				return err
			}
			if all {
				return c.StopAll(cmd.Context())
			}
			return c.StopNode(cmd.Context(), node, w)
		})
	nodeFlags(cmd, &node, &what)
	needNode(cmd, &node, &what)
	cmd.Flags().BoolVar(&all, "all", false, "stop all nodes and the fault proxy")
	cmd.MarkFlagsMutuallyExclusive("node", "all")
	return devChange(cmd, devSilent, func(c *devcluster.Cluster) (string, error) {
		if all {
			return "stop all nodes and the fault proxy", nil
		}
		return planAct(c, "stop", node, what)
	})
}

func newDevStartNode() *cobra.Command {
	var wait time.Duration
	var env []string
	cmd := newDevAct("start-node", "Start a node's stopped processes", "start-node returns when the processes respond or, with --wait, when the node is online.",
		func(c *devcluster.Cluster, ctx context.Context, id int, w devcluster.What) error {
			if err := c.StartNode(ctx, id, w, env...); err != nil || wait == 0 || w == devcluster.Referee {
				return err
			}
			ctx, cancel := context.WithTimeoutCause(ctx, wait, fmt.Errorf("after %v", wait))
			defer cancel()
			return c.WaitStatus(ctx, "online", id)
		})
	cmd.Flags().StringArrayVar(&env, "env", nil, "NAME=value for mtmd's environment, for this start only (e.g. MTM_FAIL_AT=vote-persisted)")
	cmd.Flags().DurationVar(&wait, "wait", 0, "wait this long for the node to be online")
	return cmd
}

func newDevAddNode() *cobra.Command {
	var o devcluster.AddOptions
	cmd := devCommand("add-node", "Create a node and add it to the running cluster",
		"add-node returns when the new node is a member. With --no-join, \"mtmctl add-node N --dev DIR\" does the rest.",
		func(cmd *cobra.Command, c *devcluster.Cluster) error {
			o.Progress = addProgress(cmd)
			if _, err := c.AddNode(cmd.Context(), o); err != nil {
				return err
			}
			return showInfo(cmd, c)
		})
	f := cmd.Flags()
	f.StringVar(&o.PgBin, "pg-bin", "", "PostgreSQL bin directory (default: that of the last node created by start)")
	f.IntVar(&o.Donor, "donor", 0, "ID of the node to copy (default: any online node)")
	f.BoolVar(&o.NoJoin, "no-join", false, "start the node, but do not add it to the cluster")
	return devChange(cmd, devPrints, func(c *devcluster.Cluster) (string, error) {
		if o.Donor == 0 {
			return "create a node", nil
		}
		return fmt.Sprintf("create a node as a copy of node %d", o.Donor), c.CheckTarget(o.Donor, devcluster.Both)
	})
}

func newDevAddReferee() *cobra.Command {
	cmd := devCommand("add-referee", "Add a referee to a two-node cluster", "mtmd is restarted on both nodes, one after the other.",
		func(cmd *cobra.Command, c *devcluster.Cluster) error {
			if err := c.AddReferee(cmd.Context()); err != nil {
				return err
			}
			return showInfo(cmd, c)
		})
	return devChange(cmd, devPrints, func(c *devcluster.Cluster) (string, error) {
		return "add a referee, and restart mtmd on both nodes", c.CheckReferee()
	})
}

func newDevPartition() *cobra.Command {
	var sides string
	var oneWay bool
	cmd := devCommand("partition", "Cut the network between nodes",
		`Traffic between the sides, including the closing of connections, is buffered without an error and delivered
after "heal", as TCP would deliver it. Clients are not affected. A second partition adds to the first.`,
		func(cmd *cobra.Command, c *devcluster.Cluster) error {
			return c.Partition(cmd.Context(), sides, oneWay)
		})
	cmd.Flags().StringVar(&sides, "sides", "", "the sides, like 1,2/3, or 1,referee/2 (required)")
	cmd.Flags().BoolVar(&oneWay, "one-way", false, "block only traffic from the first side to the second")
	cmd.MarkFlagRequired("sides") //nolint:errcheck // the flag is there
	return devChange(cmd, devSilent, func(c *devcluster.Cluster) (string, error) {
		return "cut the network between " + sides, c.CheckSides(sides, oneWay)
	})
}

func newDevSlow() *cobra.Command {
	var link, loss string
	var share float64
	var delay time.Duration
	cmd := devCommand("slow", "Make the link between two nodes slow or lossy",
		`--delay applies to each direction, so it adds twice that to a round trip. Loss appears as delay, as in TCP:
a lost segment (1448 bytes) and all data after it arrive after a retransmission timeout of 200 ms, which doubles
with each further loss. A later "slow" on the same link replaces these settings.`,
		func(cmd *cobra.Command, c *devcluster.Cluster) error {
			return c.Slow(cmd.Context(), link, delay, share)
		})
	cmd.Flags().StringVar(&link, "link", "", "the two nodes, like 1-2 (required)")
	cmd.Flags().DurationVar(&delay, "delay", 0, "one-way delay, like 50ms")
	cmd.Flags().StringVar(&loss, "loss", "0%", "percentage of TCP segments lost, like 5%")
	cmd.MarkFlagRequired("link") //nolint:errcheck // the flag is there
	return devChange(cmd, devSilent, func(c *devcluster.Cluster) (action string, err error) {
		if share, err = parsePercent(loss); err != nil {
			return "", usageError{fmt.Errorf("--loss: %w", err)}
		}
		return fmt.Sprintf("give link %s a delay of %v and a loss of %s", link, delay, loss), c.CheckLink(link)
	})
}

// parsePercent reads "5%" or "0.05".
func parsePercent(text string) (float64, error) {
	number, percent := strings.CutSuffix(strings.TrimSpace(text), "%")
	v, err := strconv.ParseFloat(number, 64)
	if err != nil {
		return 0, fmt.Errorf("%q: must be a percentage, like 5%%", text)
	}
	if percent {
		v /= 100
	}
	if !(v >= 0 && v <= 0.9) {
		return 0, fmt.Errorf("%q: must be 0%% to 90%%", text)
	}
	return v, nil
}

func newDevHeal() *cobra.Command {
	cmd := devCommand("heal", "Remove all partitions, delay and loss", "",
		func(cmd *cobra.Command, c *devcluster.Cluster) error { return c.Heal(cmd.Context()) })
	return devChange(cmd, devSilent, func(*devcluster.Cluster) (string, error) { return "remove all partitions, delay and loss", nil })
}

func newDevCompare() *cobra.Command {
	var wait time.Duration
	cmd := devCommand("compare", "Check that all nodes hold the same rows, and no prepared transaction of mtm is left",
		"compare reads every user table on every node over a direct connection. Stop the workload first.",
		func(cmd *cobra.Command, c *devcluster.Cluster) error {
			ctx, cancel := context.WithTimeout(cmd.Context(), max(wait, time.Minute))
			defer cancel()
			if err := c.WaitEqual(ctx, wait, c.IDs()...); err != nil {
				return err
			}
			return show(cmd, map[string]any{"equal": true, "nodes": c.IDs()}, func(w io.Writer) {
				fmt.Fprintf(w, "nodes %v hold the same rows\n", c.IDs())
			})
		})
	cmd.Flags().DurationVar(&wait, "wait", 10*time.Second, "how long the nodes may take to become equal")
	return cmd
}

func newDevDestroy() *cobra.Command {
	cmd := devCommand("destroy", "Kill all processes of the cluster and remove the directory", "",
		func(cmd *cobra.Command, c *devcluster.Cluster) error { return c.Destroy(cmd.Context()) })
	return devChange(cmd, devDestructive, func(c *devcluster.Cluster) (string, error) {
		return "kill all processes of the cluster, and remove " + c.Dir(), nil
	})
}

func newDevProxy() *cobra.Command {
	return &cobra.Command{
		Use: "proxy", Short: "Run the fault proxy in the foreground", Hidden: true, Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return devcluster.ServeProxy(cmd.Context(), dirOf(cmd)) },
	}
}
