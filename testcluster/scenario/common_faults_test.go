package scenario

import (
	"context"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
	"mtm/testcluster/devcluster"
	"mtm/testcluster/faults"
)

// momentaryFaults are those of package faults that cannot last, with the reason.
var momentaryFaults = map[string]string{
	"kill again in recovery": "it leaves what kill leaves",
	"kill at a step":         "it leaves what kill leaves",
	"reset":                  "the next connection passes",
	"reorder":                "the next connection passes",
}

// fewConnections spares the tests that use up all connections.
var fewConnections = []string{"max_connections=100"}

var processSite = site{name: "processes", options: testcluster.Options{NoProxy: true, Settings: fewConnections}, faults: []commonFault{
	{name: "killed mtmd", covers: []string{"kill", "kill all"}, inject: killAll(devcluster.Mtmd)},
	{name: "killed PostgreSQL", inject: killAll(devcluster.Postgres)},
	{name: "killed nodes", inject: killAll(devcluster.Both)},
	{name: "killed backends", covers: []string{"kill a backend"}, inject: signalAll("walwriter", syscall.SIGKILL), bearable: true},
	{name: "stopped mtmd", covers: []string{"stop"}, inject: onEachNode((*testcluster.Node).StopMtmd)},
	{name: "stopped PostgreSQL", inject: onEachNode((*testcluster.Node).StopPostgres)},
	{name: "all PostgreSQL but one stopped", inject: func(in *incident) { in.c.Node(1).StopPostgres(); in.c.Node(2).StopPostgres() }},
	{name: "all mtmd but one killed", inject: func(in *incident) { in.c.Node(1).KillMtmd(); in.c.Node(2).KillMtmd() }},
	{name: "frozen mtmd", covers: []string{"freeze"}, inject: onEachNode((*testcluster.Node).FreezeMtmd)},
	{name: "frozen PostgreSQL", inject: onEachNode((*testcluster.Node).FreezePostgres)},
	{name: "frozen nodes", inject: onEachNode((*testcluster.Node).Freeze)},
	{name: "frozen postmasters", inject: func(in *incident) {
		for _, n := range in.c.Nodes() {
			stopPostmaster(in.t, n)
		}
	}},
	{name: "frozen walsenders", covers: []string{"freeze a backend"}, inject: signalAll("walsender", syscall.SIGSTOP)},
	sustained(commonFault{name: "limping postgres", place: inLoad, bearable: true}),
	sustained(commonFault{name: "limping mtmd", place: inLoad, bearable: true}),
	sustained(commonFault{name: "leaking pool", place: inSessions}),
	sustained(commonFault{name: "no connections", place: inSessions, trace: "too many clients"}),
	sustained(commonFault{name: "broken table", trace: "this node is broken"}),
}}

var linkSite = site{name: "links", faults: []commonFault{
	{name: "cut links", covers: []string{"cut off", "cut between two", "cut all"}, place: inNetwork, inject: onNetwork(func(c *testcluster.Cluster) { c.Partition("1/2/3") })},
	{name: "rejected links", covers: []string{"reject"}, place: inNetwork, inject: onNetwork(func(c *testcluster.Cluster) { c.Reject("1/2/3") })},
	{name: "links cut one way", covers: []string{"cut one way"}, place: inNetwork, inject: onNetwork(func(c *testcluster.Cluster) {
		for _, sides := range []string{"1/2", "2/3", "3/1"} {
			c.PartitionOneWay(sides)
		}
	})},
	{name: "slow links", covers: []string{"delay", faults.Distance}, place: inNetwork, bearable: true, inject: slowLinks(150*time.Millisecond, 0)},
	{name: "lossy links", covers: []string{"loss", "lossy links"}, place: inNetwork, bearable: true, inject: slowLinks(0, 0.3)},
	sustained(commonFault{name: "flapping links", covers: []string{"flap"}, place: inNetwork, bearable: true}),
}}

var diskSite = site{name: "disks", options: testcluster.Options{NoProxy: true, FaultDisks: true}, faults: []commonFault{
	{name: "power loss", covers: []string{"power loss", "power loss of all"}, inject: func(in *incident) {
		_, _, err := in.c.Dev().PowerLoss(in.t.Context(), in.c.Dev().IDs()...)
		require.NoError(in.t, err)
	}},
	{name: "failing fsync", covers: []string{"failing fsync"}, place: onDisks, trace: "(?i)input/output error", inject: setDisks("eio")},
	{name: "failing writes", covers: []string{"full disk"}, place: inSpace, trace: noSpace, inject: setDisks("enospc")},
	{name: "slow disks", covers: []string{"slow disk"}, place: onDisks, bearable: true, inject: setDisks("slow 100000")},
	{name: "slow journals", covers: []string{"slow journal"}, place: onDisks, bearable: true, inject: setDisks("slow-journal 500000")},
	{name: "clocks ahead", covers: []string{"clock jump"}, bearable: true, inject: setDisks("clock 4000")},
	{name: "clocks behind", bearable: true, inject: setDisks("clock -4000")},
}}

var refereeSite = site{name: "referee", options: testcluster.Options{Nodes: 2, Referee: true}, faults: []commonFault{
	{name: "all killed", covers: []string{"kill the referee"}, inject: together(onReferee((*devcluster.Cluster).Kill), killAll(devcluster.Both))},
	{name: "all frozen", covers: []string{"freeze the referee"}, inject: together(onReferee((*devcluster.Cluster).Freeze), onEachNode((*testcluster.Node).FreezeMtmd))},
	{name: "all cut off", covers: []string{"cut the referee off"}, place: inNetwork, inject: onNetwork(func(c *testcluster.Cluster) { c.Partition("1/2/referee") })},
	{name: "PostgreSQL stopped in turn", inject: func(in *incident) {
		in.c.Node(1).StopPostgres()
		in.c.Node(2).WaitFor("the referee's grant", func(s testcluster.Status) bool { return s.Status == "online" && len(s.GenMembers) == 1 })
		in.c.Node(2).StopPostgres()
		in.c.Node(1).StartPostgres()
	}},
	{name: "expired certificates", inject: expireCertificates("node-1", "node-2", "referee", "admin")},
}}

const noSpace = "(?i)no space left on device"

func together(injections ...func(*incident)) func(*incident) {
	return func(in *incident) {
		for _, inject := range injections {
			inject(in)
		}
	}
}

func onEachNode(do func(*testcluster.Node)) func(*incident) {
	return func(in *incident) {
		for _, n := range in.c.Nodes() {
			do(n)
		}
	}
}

func killAll(what devcluster.What) func(*incident) {
	return func(in *incident) {
		require.NoError(in.t, in.c.Dev().KillMany(in.t.Context(), what, in.c.Dev().IDs()...))
	}
}

func onReferee(do func(*devcluster.Cluster, context.Context, int, devcluster.What) error) func(*incident) {
	return func(in *incident) { require.NoError(in.t, do(in.c.Dev(), in.t.Context(), 0, devcluster.Referee)) }
}

// signalAll sends a signal to the processes of PostgreSQL of one backend_type.
func signalAll(backendType string, signal syscall.Signal) func(*incident) {
	return func(in *incident) {
		for _, n := range in.c.Nodes() {
			pids := one[[]int](in.t, n.ConnectPg(), "SELECT array_agg(pid) FROM pg_stat_activity WHERE backend_type = $1", backendType)
			require.NotEmpty(in.t, pids)
			for _, pid := range pids {
				require.NoError(in.t, syscall.Kill(pid, signal))
			}
		}
	}
}

func onNetwork(damage func(*testcluster.Cluster)) func(*incident) {
	return func(in *incident) {
		damage(in.c)
		in.mends[0] = in.c.Heal
	}
}

func slowLinks(delay time.Duration, loss float64) func(*incident) {
	return onNetwork(func(c *testcluster.Cluster) {
		for _, link := range []string{"1-2", "2-3", "1-3"} {
			c.Slow(link, delay, loss)
		}
	})
}

func setDisks(fault string) func(*incident) {
	return func(in *incident) {
		for _, id := range in.c.Dev().IDs() {
			require.NoError(in.t, in.c.Dev().SetDisk(id, fault))
			in.mends[id] = func() { require.NoError(in.t, in.c.Dev().SetDisk(id, "")) }
		}
	}
}

// sustained runs the slow fault of f's name on each node.
func sustained(f commonFault) commonFault {
	f.covers = append(f.covers, f.name)
	f.inject = func(in *incident) {
		for _, id := range in.c.Dev().IDs() {
			dev, err := devcluster.Open(in.c.Dev().Dir()) // one for each goroutine
			require.NoError(in.t, err)
			injector, err := faults.New(in.t.Context(), faults.Options{Dev: dev, Seed: uint64(id), Only: []string{f.name}, Role: "pool", Breakable: true})
			require.NoError(in.t, err)
			var over atomic.Bool
			ended := make(chan error)
			go func() { ended <- injector.SustainOn(in.t.Context(), injector.Slow()[0], id, over.Load) }()
			in.mends[id] = func() {
				over.Store(true)
				assert.NoError(in.t, <-ended)
			}
		}
	}
	return f
}
