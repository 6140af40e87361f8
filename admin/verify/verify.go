package verify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/compare/printed"
	"mtm/internal/mtm"
	"mtm/internal/network/remote"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/contain"
	"mtm/logrep/conninfo"
)

// Source is one node: a name for the result, and how to reach its PostgreSQL, straight or through the gateway.
type Source struct {
	Name string
	URL  string // URL or keyword form; $PG… variables and ~/.pgpass fill in what it lacks
}

// Options bound the work.
type Options struct {
	Settle   time.Duration                    // how long a difference must stay as it is to count; 0: 5 s
	Rows     int                              // rows of a table that are followed and listed at most; 0: 10000
	Progress func(format string, args ...any) // what is being done; may be nil

	SkipIndexes bool // indexes and partitions are not checked
}

// Result is what was found.
type Result struct {
	Equal       bool         `json:"equal"`
	Nodes       []string     `json:"nodes"`
	Tables      int          `json:"tables"` // whose rows were compared
	Rows        int64        `json:"rows"`   // on the first node
	Definitions []Difference `json:"definitions"`
	Differing   []Table      `json:"differing"`
	Misplaced   []Misplaced  `json:"misplaced,omitempty"`
	Findings    []Finding    `json:"findings,omitempty"`

	Others     []mtm.DatabaseID `json:"-"` // of RunAll: the databases beside the home that were compared
	OtherNames []string         `json:"-"` // of those
}

// Difference is one thing that is not the same everywhere: an object, or a row.
type Difference struct {
	Kind      string   `json:"kind"` // "row", "table", "index", …
	Name      string   `json:"name"` // of the object; the key of a row
	On        []string `json:"on"`   // per node, in the order of Result.Nodes: what it has; empty: nothing
	Undecided bool     `json:"undecided,omitempty"`

	// Of RunAll, for a database beside the home.
	Database   string         `json:"database,omitempty"`
	DatabaseID mtm.DatabaseID `json:"-"`

	access []access // like On; nil unless it is a definition, and decided
}

// Table is a table with rows that differ.
type Table struct {
	Name string       `json:"table"`
	More bool         `json:"more,omitempty"` // more rows differ than are listed
	Rows []Difference `json:"rows"`

	// Of RunAll, for a database beside the home.
	Database   string         `json:"database,omitempty"`
	DatabaseID mtm.DatabaseID `json:"-"`
}

// Undecided reports whether nothing differs for certain, but something kept changing for too long to be compared.
func (r *Result) Undecided() bool {
	if len(r.Misplaced) > 0 || r.damaged() {
		return false
	}
	some := false
	for _, d := range r.all() {
		if !d.Undecided {
			return false
		}
		some = true
	}
	for _, t := range r.Differing {
		if t.More && len(t.Rows) == 0 {
			some = true
		}
	}
	return some
}

func (r *Result) all() (all []Difference) {
	all = append(all, r.Definitions...)
	for _, t := range r.Differing {
		all = append(all, t.Rows...)
	}
	return all
}

// ErrConnect is wrapped by the error of Run when a node cannot be reached.
var ErrConnect = errors.New("a node cannot be reached")

const (
	defaultSettle = 5 * time.Second
	defaultRows   = 10000
	maxPasses     = 5 // how often what a concurrent change interrupted is tried again
)

func (o Options) withDefaults() Options {
	if o.Settle <= 0 {
		o.Settle = defaultSettle
	}
	if o.Rows <= 0 {
		o.Rows = defaultRows
	}
	if o.Progress == nil {
		o.Progress = func(string, ...any) {}
	}
	return o
}

// verifier is one run.
type verifier struct {
	Options
	conns   []*pgx.Conn       // one per source
	readers []*printed.Reader // per source, from the first withRights on
	result  *Result
	align   func(context.Context) error // see NewStepper; may be nil
}

func newVerifier(sources []Source, o Options) *verifier {
	v := &verifier{Options: o.withDefaults(), conns: make([]*pgx.Conn, len(sources)), readers: make([]*printed.Reader, len(sources)), result: &Result{}}
	for _, s := range sources {
		v.result.Nodes = append(v.result.Nodes, s.Name)
	}
	return v
}

// Run compares the sources, two or more. The error is of the comparing itself: that nodes differ is in the result.
func Run(ctx context.Context, sources []Source, o Options) (*Result, error) {
	if len(sources) < 2 {
		return nil, errors.New("there must be at least two nodes to compare")
	}
	v := newVerifier(sources, o)
	defer v.close()
	if err := v.connect(ctx, sources); err != nil {
		return nil, err
	}
	if err := v.definitions(ctx); err != nil {
		return nil, err
	}
	if err := v.tables(ctx); err != nil {
		return nil, err
	}
	if err := v.misplaced(ctx); err != nil {
		return nil, err
	}
	if err := v.findings(ctx); err != nil {
		return nil, err
	}
	if err := v.serverSettings(ctx, sources); err != nil {
		return nil, err
	}
	v.result.Equal = len(v.result.Definitions) == 0 && len(v.result.Differing) == 0 && len(v.result.Misplaced) == 0 && !v.result.damaged()
	return v.result, nil
}

// settings make every node print a value as it does for replication.
var settings = func() string {
	sql := "SELECT set_config('default_transaction_read_only', 'on', false)"
	for name, value := range pgpool.Notation() {
		sql += fmt.Sprintf(", set_config(%s, %s, false)", mtm.QuoteLiteral(name), mtm.QuoteLiteral(value))
	}
	return sql
}()

func (v *verifier) connect(ctx context.Context, sources []Source) error {
	return v.each(func(i int) (err error) {
		v.conns[i], err = sources[i].connect(ctx)
		return err
	})
}

func (s Source) connect(ctx context.Context) (*pgx.Conn, error) {
	return s.connectWith(ctx, settings)
}

func (s Source) connectWith(ctx context.Context, setup string) (*pgx.Conn, error) {
	cfg, err := pgx.ParseConfig(s.URL)
	if err != nil {
		return nil, conninfo.Hide(err)
	}
	cfg.DefaultQueryExecMode = pgx.QueryExecModeExec // no cached plan outlives a change of its table
	cfg.DialFunc, cfg.ConnectTimeout = remote.DialSocket, cmp.Or(cfg.ConnectTimeout, remote.ConnectWait)
	cfg.RuntimeParams["application_name"] = "mtmctl verify"
	conn, err := pgpool.Shielded(&cfg.Config, func() (*pgx.Conn, error) { return pgx.ConnectConfig(ctx, cfg) })
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConnect, err)
	}
	if _, err := conn.Exec(ctx, "SET search_path = pg_catalog; "+setup); err != nil {
		_ = conn.Close(ctx)
		return nil, err
	}
	return conn, nil
}

func (v *verifier) close() {
	for _, c := range v.conns {
		if c != nil {
			c.Close(context.Background()) //nolint:errcheck // nothing was written
		}
	}
}

// each runs f for all nodes at once, and gives the first error, with the name of its node.
func (v *verifier) each(f func(i int) error) error {
	var g contain.Group
	for i := range v.conns {
		g.Go(func() error { return v.onNode(i, f(i)) })
	}
	return g.Wait()
}

// nodeError is an error on the node at a position of Result.Nodes.
type nodeError struct {
	error
	at int
}

func (e nodeError) Unwrap() error { return e.error }

func (v *verifier) onNode(i int, err error) error {
	if err == nil {
		return nil
	}
	return nodeError{fmt.Errorf("node %s: %w", v.result.Nodes[i], err), i}
}

// changedUnderway reports whether an object was dropped or altered between two looks at it.
func changedUnderway(err error) bool {
	var pg *pgconn.PgError
	if !errors.As(err, &pg) {
		return false
	}
	switch pg.Code {
	case "42P01", "42703", "42704", "42883", "3F000", "55000", "XX000":
		return true
	}
	return false
}
