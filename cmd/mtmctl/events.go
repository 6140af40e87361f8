package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"mtm/admin"
	"mtm/admin/overview"
	"mtm/internal/mtm"
)

// eventFilter is the flags of events.
type eventFilter struct {
	limit int
	since time.Duration
	kinds []string
	nodes []int
}

func newEvents() *cobra.Command {
	var t target
	var filter eventFilter
	cmd := &cobra.Command{
		Use: "events", Short: "Show what happened in the cluster", Args: noArgs,
		Long: `events prints the events of all nodes, the oldest first. Each node keeps 1000 in its data_dir, over restarts and
while PostgreSQL is down. Times are by each node's clock, and shown in the local time zone.

Kinds: ` + strings.Join(eventKinds()[:8], ", ") + `,
` + strings.Join(eventKinds()[8:], ", ") + `.

Exit codes: 0 success, 3 a node did not respond, 1 a node's mtmd is too old. The events of the other nodes
are printed all the same.`,
		Example: "  mtmctl events --since 1h\n  mtmctl events --kind generation,postgres --of 3 --limit 0",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := filter.check(); err != nil {
				return usageError{err}
			}
			s, err := t.survey()
			if err != nil {
				return err
			}
			events, failed := s.events(cmd.Context(), filter.nodes)
			result := struct {
				Events []overview.Event `json:"events"`
			}{filter.apply(events, time.Now())}
			return errors.Join(show(cmd, result, func(w io.Writer) { eventsText(w, result.Events) }), failed)
		},
	}
	t.addFlags(cmd)
	f := cmd.Flags()
	f.IntVar(&filter.limit, "limit", 50, "show only so many of the newest events; 0: all")
	f.DurationVar(&filter.since, "since", 0, "show only events younger than this, such as 30min or 1d")
	f.StringSliceVar(&filter.kinds, "kind", nil, "show only these kinds, separated by commas")
	f.IntSliceVar(&filter.nodes, "of", nil, "show only what these nodes recorded, as numbers separated by commas")
	return cmd
}

func eventKinds() (names []string) {
	for _, kind := range overview.EventKinds() {
		names = append(names, string(kind))
	}
	return names
}

func (f eventFilter) check() error {
	if f.limit < 0 || f.since < 0 {
		return errors.New("--limit and --since must not be negative")
	}
	for _, kind := range f.kinds {
		if !slices.Contains(eventKinds(), kind) {
			return fmt.Errorf("--kind %q: must be one of %s", kind, strings.Join(eventKinds(), ", "))
		}
	}
	for _, id := range f.nodes {
		if !mtm.NodeID(id).Valid() {
			return fmt.Errorf("--of %d: the node ID must be 1 to %d", id, mtm.MaxNodes)
		}
	}
	return nil
}

func (f eventFilter) apply(events []overview.Event, now time.Time) []overview.Event {
	shown := []overview.Event{}
	for _, e := range events {
		if (f.since == 0 || now.Sub(e.Time) <= f.since) && (len(f.kinds) == 0 || slices.Contains(f.kinds, string(e.Kind))) {
			shown = append(shown, e)
		}
	}
	overview.SortEvents(shown)
	if f.limit > 0 {
		shown = shown[max(len(shown)-f.limit, 0):]
	}
	return shown
}

// events are those of the nodes only, or of all if that is empty.
func (s survey) events(ctx context.Context, only []int) (events []overview.Event, failed error) {
	all := s.statuses(ctx, askWait)
	nodes := overviewOf(all).Nodes
	if len(only) > 0 {
		nodes = slices.DeleteFunc(nodes, func(n overview.Node) bool { return n.ID != 0 && !slices.Contains(only, n.ID) })
	}
	for _, id := range only {
		if !slices.ContainsFunc(nodes, func(n overview.Node) bool { return n.ID == id }) {
			nodes = append(nodes, overview.Node{ID: id})
		}
	}
	lists := make([][]overview.Event, len(nodes))
	for _, err := range s.eachNode(ctx, all, nodes, func(ctx context.Context, i int, conn *admin.Conn) (err error) {
		lists[i], err = conn.Events(ctx, 0)
		return err
	}) {
		failed = errors.Join(failed, unwrapTransport(err))
	}
	return slices.Concat(lists...), failed
}

func eventsText(w io.Writer, events []overview.Event) {
	t := newTextTable(w, "TIME", "NODE", "SEVERITY", "KIND", "MESSAGE")
	for _, e := range events {
		t.row(e.Time.Local().Format("2006-01-02 15:04:05.000"), numberCell(e.Node), string(e.Severity), string(e.Kind), e.Message)
	}
	t.flush()
}
