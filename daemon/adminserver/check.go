package adminserver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	ctl "mtm/admin"
	"mtm/daemon/engine"
	"mtm/daemon/localpg"
	"mtm/internal/compare/rowdigest"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/contain"
	"mtm/internal/text/anybytes"
	"mtm/sql/statement"
)

// This file compares what a query gives on all nodes: mtm.check_query(). First without disturbing anybody; if that differs, all nodes
// hold new commits back until none is under way, which takes milliseconds, take their snapshots, and go on: what differs between
// those is different. It must do so twice, for a transaction whose origin is lost may end on one node before another.

const (
	checkRounds   = 8               // until a difference is told or it cannot be decided
	checkHold     = time.Second     // for a node's transactions to end, while new ones wait
	checkPatience = 5 * time.Minute // without a word from who asked
	checkRows     = 10000           // rows of one bucket that are looked at for what differs
	shownRow      = 100             // characters
)

// checkQuery is the argument of mtm.check_query().
type checkQuery struct {
	Query      string `json:"query"`
	SearchPath string `json:"search_path"`
	User       string `json:"user"`
}

// checkRequest is what the methods check_… are told.
type checkRequest struct {
	ID string `json:"id"`
	checkQuery
	Bucket int32 `json:"bucket"`
}

// checkAnswer is what they answer.
type checkAnswer struct {
	Code    string           `json:"code,omitempty"` // of an error of PostgreSQL's, which Error is
	Error   string           `json:"error,omitempty"`
	Still   bool             `json:"still"` // nothing was under way when the snapshot was taken
	Gen     uint64           `json:"gen"`
	Buckets map[int32]string `json:"buckets,omitempty"`
	Rows    []checkRow       `json:"rows,omitempty"`
}

type checkRow struct {
	Hash  int64  `json:"hash"`
	Count int64  `json:"count"`
	Text  string `json:"text"`
}

// checks are the comparisons that this node takes part in.
type checks struct {
	mu   sync.Mutex
	open map[string]*check
}

type check struct {
	mu      sync.Mutex // one call at a time
	conn    *pgx.Conn
	query   checkQuery
	timer   *time.Timer
	release func() (was bool) // ends the hold of the gate; nil: there is none
}

// maxChecks bounds how many may be open.
const maxChecks = 8

// call carries out one of the methods check_….
func (c *checks) call(ctx context.Context, svc *Service, method string, req checkRequest) (a checkAnswer, err error) {
	if method == "check_open" {
		err = c.begin(ctx, svc, req)
	} else {
		c.mu.Lock()
		one := c.open[req.ID]
		c.mu.Unlock()
		if one == nil {
			return a, errors.New("the comparison has ended, or this mtmd was restarted")
		}
		if method == "check_end" {
			c.end(req.ID)
			return a, nil
		}
		one.mu.Lock()
		defer one.mu.Unlock()
		one.timer.Reset(checkPatience)
		a, err = one.step(ctx, svc, method, req)
		one.timer.Reset(checkPatience)
	}
	if pg := new(pgconn.PgError); errors.As(err, &pg) {
		return checkAnswer{Code: pg.Code, Error: pg.Message}, nil
	}
	return a, err
}

func (c *checks) begin(ctx context.Context, svc *Service, req checkRequest) error {
	conn, err := svc.cfg.Connect(ctx, pgpool.Check)
	if err != nil {
		return err
	}
	_, err = conn.Exec(ctx, `SELECT set_config('session_replication_role', 'replica', false), set_config('extra_float_digits', '1', false)`)
	if err == nil {
		_, err = conn.PgConn().Exec(ctx, "SET SESSION AUTHORIZATION "+pgx.Identifier{req.User}.Sanitize()).ReadAll()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if err == nil && len(c.open) >= maxChecks {
		err = errors.New("too many queries are being compared")
	}
	if err != nil {
		localpg.CloseNow(conn)
		return err
	}
	c.open[req.ID] = &check{conn: conn, query: req.checkQuery, timer: time.AfterFunc(checkPatience, func() { c.end(req.ID) })}
	return nil
}

func (c *checks) end(id string) {
	c.mu.Lock()
	one := c.open[id]
	delete(c.open, id)
	c.mu.Unlock()
	if one == nil {
		return
	}
	one.mu.Lock()
	defer one.mu.Unlock()
	one.timer.Stop()
	if one.release != nil {
		one.release()
	}
	localpg.CloseNow(one.conn)
}

// Whose rights a query needs is known only once it is parsed, and parsing reads its constants. That would run the checks of domains, and
// the comparison functions of ranges. So for this transaction, the former are off until then, and the latter have their owners' rights.
// It gives the statements that turn the checks on again.
const disarmInputSQL = `WITH contained AS (
		UPDATE pg_catalog.pg_proc p SET prosecdef = true FROM pg_catalog.pg_authid o
		WHERE o.oid = p.proowner AND NOT o.rolsuper AND p.oid = ANY (ARRAY(SELECT amproc::oid FROM pg_catalog.pg_amproc WHERE oid >= 16384)))
	SELECT pg_catalog.concat(pg_catalog.string_agg(mtm.set_enforcement('check', oid, NULL), ';'))
	FROM (SELECT oid FROM pg_catalog.pg_constraint WHERE conrelid = 0 AND contype = 'c' AND oid >= 16384 ORDER BY oid) domains`

// checked describes the rows of a query, as read gives them.
var checked = rowdigest.Rows{Row: "t.t", Buckets: 256}

// read runs sql, in which table t has the texts of the query's rows in its column t. Each row of the result
// goes to row as JSON. The query becomes a view for the moment, so that PostgreSQL knows whose tables and functions it uses:
// mtm.read_as runs it with that role's rights, and read-only.
func (c *check) read(ctx context.Context, sql string, row func([]byte) error) error {
	view := fmt.Sprintf(`mtm."check %d"`, c.conn.PgConn().PID())
	if _, err := c.conn.Exec(ctx, "SAVEPOINT reading"); err != nil {
		return err
	}
	var rearm string
	if err := c.conn.QueryRow(ctx, disarmInputSQL, pgx.QueryExecModeExec).Scan(&rearm); err != nil {
		return err
	}
	var b pgconn.Batch // the extended protocol takes one statement only
	for _, step := range []string{
		"SELECT set_config('search_path', " + mtm.QuoteLiteral(c.query.SearchPath) + ", true)",
		"CREATE VIEW " + view + " AS SELECT " + string(rowdigest.TextOf("mtm_row.*")) + " AS t FROM (" + c.query.Query + "\n) mtm_row",
		"SET LOCAL search_path = pg_catalog, pg_temp", "DO " + mtm.QuoteLiteral("BEGIN EXECUTE "+mtm.QuoteLiteral(rearm)+"; END"),
	} {
		b.ExecParams(step, nil, nil, nil, nil)
	}
	if _, err := c.conn.PgConn().ExecBatch(ctx, &b).ReadAll(); err != nil {
		return err
	}
	var one []byte
	rows, _ := c.conn.Query(ctx, "SELECT * FROM mtm.read_as($1::text::regclass, $2, $3)", pgx.QueryExecModeExec, view,
		"SELECT to_json(r)::text FROM ("+sql+") r", c.query.SearchPath)
	if _, err := pgx.ForEachRow(rows, []any{&one}, func() error { return row(one) }); err != nil {
		return err
	}
	_, err := c.conn.Exec(ctx, "ROLLBACK TO reading")
	return err
}

func (c *check) step(ctx context.Context, svc *Service, method string, req checkRequest) (a checkAnswer, err error) {
	switch method {
	case "check_hold":
		c.release, err = svc.cfg.Core.Quiesce(ctx, engine.CallLimit(svc.cfg.Core.Status(), checkHold))
	case "check_snapshot":
		_, err = c.conn.PgConn().Exec(ctx, "ROLLBACK; BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM pg_class LIMIT 1").ReadAll()
		if s := svc.cfg.Core.Status(); s != nil {
			a.Gen, a.Still = s.Generation.Num, len(s.InDoubt) == 0
		}
	case "check_release":
		a.Still = c.release != nil && c.release()
		c.release = nil
	case "check_digest":
		a.Buckets = map[int32]string{}
		err = c.read(ctx, checked.Summary("t"), func(text []byte) error {
			var r struct {
				Bucket int32
				Digest string
			}
			err := anybytes.Unmarshal(text, &r)
			a.Buckets[r.Bucket] = r.Digest
			return err
		})
	case "check_rows":
		sql := fmt.Sprintf(`SELECT %s AS hash, count(*), min(left(t.t, %d)) AS text FROM t WHERE %s GROUP BY 1 ORDER BY 1 LIMIT %d`,
			checked.Row.Hash(), shownRow, checked.In(req.Bucket), checkRows)
		err = c.read(ctx, sql, func(text []byte) error {
			a.Rows = append(a.Rows, checkRow{})
			return anybytes.Unmarshal(text, &a.Rows[len(a.Rows)-1])
		})
	default:
		err = fmt.Errorf("this mtmd (%s) has no method %q", svc.cfg.Version, method)
	}
	return a, err
}

// beginCheck begins mtm.check_query(). Only superusers may call that, and only it asks so.
func (j *jobs) beginCheck(pid int32, arg checkQuery) *mtm.Error {
	stmts, ok := statement.Split(arg.Query)
	if !ok || len(stmts) != 1 || stmts[0].Kind != statement.Read {
		return &mtm.Error{Code: "42601", Msg: "only a single read-only query can be compared"}
	}
	arg.Query = stmts[0].Text(arg.Query)
	return j.begin(pid, func(ctx context.Context, tell func(string)) (string, error) {
		nodes, done, err := j.svc.adminNodes()
		if err != nil {
			return "", err
		}
		defer done()
		return j.svc.compareQuery(ctx, nodes, arg, tell)
	})
}

// comparison is one run of mtm.check_query().
type comparison struct {
	nodes []ctl.Node
	req   checkRequest
}

// each calls a method on all nodes at once.
func (c *comparison) each(ctx context.Context, method string) ([]checkAnswer, error) {
	answers, errs := make([]checkAnswer, len(c.nodes)), make([]error, len(c.nodes))
	var work contain.Group
	for i, n := range c.nodes {
		work.Start(func() {
			errs[i] = n.Admin.Call(ctx, method, c.req, &answers[i])
			switch {
			case errs[i] != nil:
				errs[i] = fmt.Errorf("node %d: %w", n.ID, errs[i])
			case answers[i].Code != "":
				errs[i] = &mtm.Error{Code: answers[i].Code, Msg: answers[i].Error, Detail: fmt.Sprintf("On node %d.", n.ID)}
			}
		})
	}
	work.Join()
	return answers, errors.Join(errs...)
}

// compareQuery tells "t" or "f", and behind it what to warn of.
func (svc *Service) compareQuery(ctx context.Context, nodes []ctl.Node, q checkQuery, tell func(string)) (string, error) {
	r, err := svc.cfg.Members.Roster()
	if err != nil {
		return "", err
	}
	c := &comparison{req: checkRequest{ID: fmt.Sprintf("%d-%d", svc.cfg.NodeID, time.Now().UnixNano()), checkQuery: q}}
	missing, reached := "", r.Others().With(svc.cfg.NodeID)
	for _, n := range nodes {
		if reached.Has(mtm.NodeID(n.ID)) {
			c.nodes = append(c.nodes, n)
		} else {
			missing += fmt.Sprintf(" %d", n.ID)
		}
	}
	if missing != "" {
		missing = "not compared because they are unreachable: nodes" + missing
	}
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), peerWait)
		defer cancel()
		_, _ = c.each(ctx, "check_end")
	}()
	if _, err := c.each(ctx, "check_open"); err != nil {
		return "", err
	}
	differed := 0
	var why error
	for round := range checkRounds {
		tell(fmt.Sprintf("comparing, round %d", round+1))
		at, still, err := c.look(ctx, round > 0)
		var pg *mtm.Error
		switch {
		case ctx.Err() != nil:
			return "", context.Cause(ctx)
		case errors.As(err, &pg):
			return "", err
		case err != nil:
			why = err
			continue
		}
		differing := rowdigest.Differing(at...)
		if len(differing) == 0 {
			return "t" + missing, nil
		}
		if !still {
			continue
		}
		if differed++; differed == 2 {
			text, err := c.show(ctx, differing[0])
			return "f" + text, err
		}
	}
	return "", &mtm.Error{Code: "55000", Msg: "could not determine whether the results differ: the nodes were never idle at the same time", Hint: "Try again.", Err: why}
}

// look reads the query's result on all nodes. still: no transaction was under way anywhere when they took their snapshots.
func (c *comparison) look(ctx context.Context, hold bool) (at []map[int32]string, still bool, err error) {
	if hold {
		_, err = c.each(ctx, "check_hold")
	}
	var seen, released []checkAnswer
	if err == nil {
		seen, err = c.each(ctx, "check_snapshot")
	}
	if hold {
		var endErr error
		released, endErr = c.each(ctx, "check_release")
		err = cmp.Or(err, endErr)
	}
	if err != nil {
		return nil, false, err
	}
	still = hold
	for i := range seen {
		still = still && seen[i].Still && seen[i].Gen == seen[0].Gen && released[i].Still
	}
	answers, err := c.each(ctx, "check_digest")
	for _, a := range answers {
		at = append(at, a.Buckets)
	}
	return at, still, err
}

// show tells of a row that differs.
func (c *comparison) show(ctx context.Context, bucket int32) (string, error) {
	c.req.Bucket = bucket
	answers, err := c.each(ctx, "check_rows")
	if err != nil {
		return "", err
	}
	last := int64(math.MaxInt64) // of a bucket that was cut short only what all have is compared
	merge := rowdigest.Merge[checkRow]{Order: func(a, b checkRow) int { return cmp.Compare(a.Hash, b.Hash) }}
	for _, a := range answers {
		if len(a.Rows) == checkRows {
			last = min(last, a.Rows[checkRows-1].Hash)
		}
		merge.Scans = append(merge.Scans, rowdigest.ScanOf(a.Rows))
	}
	for {
		rows, err := merge.Next(ctx)
		if rows == nil {
			return "the nodes have different rows", err
		}
		var row checkRow
		counts, says := make([]int64, len(rows)), make([]string, len(rows))
		for i, n := range c.nodes {
			if rows[i] != nil {
				row, counts[i] = rows[i][0], rows[i][0].Count
			}
			says[i] = fmt.Sprintf("node %d: %d", n.ID, counts[i])
		}
		if slices.Min(counts) != slices.Max(counts) && row.Hash <= last {
			return fmt.Sprintf("the number of occurrences of row %s differs: %s", row.Text, strings.Join(says, ", ")), nil
		}
	}
}
