package differential

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"mtm/sql/schema"
)

// episodeLength is the number of generated transactions in an episode.
const episodeLength = 30

// episode is a series of transactions on an empty database, all decided by one seed.
type episode struct {
	*generator
	kind
	session *session
	servers *servers
	script  []string // what was done so far, for psql
	latest  int      // where in script the latest transaction begins
}

// kind is the seed of an episode. Its remainders say what happens, so that 140 episodes in a row have every combination.
type kind uint64

func (k kind) losesNode() bool    { return k%2 == 1 }
func (k kind) hasOwner() bool     { return k%4 >= 2 } // an ordinary role owns the fixture, and runs most sessions
func (k kind) hasOneWriter() bool { return k%5 >= 3 }
func (k kind) addsNode() bool     { return k%7 == 3 }

func (k kind) route() schema.Route {
	if k.hasOneWriter() {
		return schema.RouteLeader
	}
	return schema.RouteLocal
}

// run returns the first finding.
func (e *episode) run(ctx context.Context) error {
	setup, users := slices.Concat(fixture, e.pin.fixture(), idsFixture(pick(e.rand, otherModes))), []string{""}
	if e.hasOwner() {
		setup, users = slices.Concat(setup, ownersFixture), []string{"", owner, owner, owner}
	}
	e.servers.pin = e.pin
	e.announce("the route is %s, and all sessions log in with %v", e.route(), e.pin)
	if err := e.asSuperuser(ctx, setup); err != nil {
		return err
	}
	for _, events := range e.schedule() {
		for _, happen := range events {
			if err := happen(ctx); err != nil {
				return err
			}
		}
		if err := e.step(ctx, users); err != nil {
			return err
		}
	}
	if err := e.checkSequences(ctx); err != nil {
		return err
	}
	return e.asSuperuser(ctx, cleanup)
}

func (e *episode) checkSequences(ctx context.Context) error {
	e.log("-- all nodes draw from the sequences of " + strings.Join(idTables, ", "))
	return e.servers.checkSequences(ctx)
}

func (e *episode) step(ctx context.Context, users []string) error {
	if e.session.gateway == nil || e.oneIn(4) {
		if err := e.connect(ctx, pick(e.rand, users)); err != nil {
			return err
		}
	}
	drafting, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	txn, err := e.transaction(drafting, e.session.plain)
	if err != nil {
		return fmt.Errorf("drafting a transaction: %w", err)
	}
	e.latest = len(e.script)
	result, err := e.play(ctx, txn)
	if err == nil && result == prepared {
		result, err = e.endPrepared(ctx)
	}
	if err != nil {
		return err
	}
	e.session.tally.ended(txn, result, e.servers.away != 0, e.session.user)
	if err := e.servers.compare(ctx); err != nil {
		return err
	}
	if e.oneIn(3) && strings.Contains(txn.unspelt(), "fixture.ids") { // not always: a draw may mend what a later event would show
		if err := e.checkSequences(ctx); err != nil {
			return err
		}
	}
	if result != committed || !strings.Contains(txn.unspelt(), "fixture.ballast") {
		return nil
	}
	_, err = e.play(ctx, single(emptyBallast)) // keeps comparisons cheap
	return err
}

// endPrepared needs a superuser if the transaction was prepared as another role than the session's.
func (e *episode) endPrepared(ctx context.Context) (outcome, error) {
	end := single(pick(e.rand, []string{"COMMIT", "COMMIT", "ROLLBACK"}) + " PREPARED " + preparedName)
	respell(e.spelling, end)
	result, err := e.play(ctx, end)
	if err != nil {
		return result, err
	}
	var left bool
	if err := e.session.plain.QueryRow(ctx, "SELECT EXISTS (SELECT FROM pg_catalog.pg_prepared_xacts)").Scan(&left); err != nil || !left {
		return result, err
	}
	if err := e.connect(ctx, ""); err != nil {
		return result, err
	}
	return e.play(ctx, end)
}

func (e *episode) play(ctx context.Context, txn transaction) (outcome, error) {
	if txn.unspelt() != txn.String() {
		e.log(commented(txn.unspelt()))
	}
	e.log(txn.String())
	result, err := e.session.run(ctx, txn)
	if result == refused { // so that a replay of the script on a plain server skips it, too
		e.script[len(e.script)-1] = commented("refused:\n" + txn.String())
	}
	return result, err
}

func commented(text string) string { return "-- " + strings.ReplaceAll(text, "\n", "\n-- ") }

// asSuperuser runs a script in a new session. Each of its lines must commit.
func (e *episode) asSuperuser(ctx context.Context, script []string) error {
	if err := e.connect(ctx, ""); err != nil {
		return err
	}
	for _, sql := range script {
		e.latest = len(e.script)
		result, err := e.play(ctx, single(sql))
		if err != nil {
			return err
		}
		if result != committed {
			return fmt.Errorf("%s: %s", result, sql)
		}
	}
	return e.servers.compare(ctx)
}

func (e *episode) connect(ctx context.Context, user string) error {
	node := pick(e.rand, e.servers.present())
	e.log(fmt.Sprintf(`\connect :node%d`, node))
	if user != "" {
		e.log(`\connect - ` + user)
	}
	e.session.user = user
	return e.session.open(ctx, node)
}

// announce logs something other than SQL, at which a report then begins.
func (e *episode) announce(format string, args ...any) {
	e.latest = len(e.script)
	e.log("-- " + fmt.Sprintf(format, args...))
}

func (e *episode) log(entry string) { e.script = append(e.script, entry) }
