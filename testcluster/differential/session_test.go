package differential

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
	"mtm/sql/schema"
)

// conflictsAllowed is how often one transaction may get 40001 or 57P03 in one generation. It has no other client to conflict with.
// Whether decoding sees a definition too early depends on the free space in a catalog's page, and some transactions meet that in most tries.
const (
	conflictsAllowed    = 3
	decodedEarlyAllowed = 20
	decodedEarly        = "decoded rows with a definition from later in the transaction"
)

// codeLeaderChanged ends the sessions of a leader that is one no more.
const codeLeaderChanged = "57P01"

var (
	errHang   = errors.New("the cluster hangs")
	errRepeat = errors.New("the cluster asks to repeat the transaction")
)

// outcome is how a transaction ended, on both sides alike.
type outcome string

const (
	committed  outcome = "committed"
	prepared   outcome = "prepared"
	rolledBack outcome = "rolled back"
	refused    outcome = "refused"
)

// session is a client of one node, and its twin on the plain server.
type session struct {
	servers        *servers
	tally          *tally
	node           int    // that it has dialed
	origin         int    // that serves it
	user           string // empty: the superuser
	gateway, plain *pgx.Conn
}

func (s *session) open(ctx context.Context, node int) error {
	s.close(ctx)
	s.node, s.origin = node, node
	return poll(patience, func() (err error) {
		ctx, cancel := context.WithTimeout(ctx, patience)
		defer cancel()
		if s.plain == nil {
			if s.plain, err = s.connect(ctx, s.servers.direct[plainID]); err != nil {
				return err
			}
		}
		s.gateway, err = s.connect(ctx, s.servers.gateways[node])
		if err != nil || s.servers.route == schema.RouteLocal {
			return err
		}
		s.origin, err = s.servers.serving(ctx, s.gateway)
		return err
	})
}

func (s *session) connect(ctx context.Context, url string) (*pgx.Conn, error) {
	config, err := pgx.ParseConfig(url)
	if err != nil {
		return nil, err
	}
	config.User = cmp.Or(s.user, config.User)
	config.RuntimeParams[s.servers.pin.name] = s.servers.pin.value
	return pgx.ConnectConfig(ctx, config)
}

// close drops temporary objects first: a backend that exits does so while the next session is at work.
func (s *session) close(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for _, db := range []*pgx.Conn{s.gateway, s.plain} {
		if db != nil {
			_ = rollBack(ctx, db) // a session that is broken ends all the same
			_ = db.PgConn().Exec(ctx, "DISCARD TEMP").Close()
			hangUp(db)
		}
	}
	s.gateway, s.plain = nil, nil
}

func rollBack(ctx context.Context, db *pgx.Conn) error {
	if db.IsClosed() || db.PgConn().TxStatus() == 'I' {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	return db.PgConn().Exec(ctx, "ROLLBACK").Close()
}

// run runs a transaction on both sides, and repeats it as a client must while the members of the cluster change.
func (s *session) run(ctx context.Context, txn transaction) (outcome, error) {
	conflicts := map[uint64]int{}
	for end := time.Now().Add(2 * patience); ; s.tally.repeats++ {
		result, err := s.runOnce(ctx, txn)
		err = errors.Join(err, rollBack(ctx, s.gateway), rollBack(ctx, s.plain))
		if !errors.Is(err, errRepeat) {
			return result, err
		}
		generation, waitErr := s.servers.awaitGeneration(ctx)
		allowed := conflictsAllowed
		if strings.Contains(err.Error(), decodedEarly) {
			allowed = decodedEarlyAllowed
		}
		if conflicts[generation]++; waitErr != nil || conflicts[generation] > allowed || time.Now().After(end) {
			return "", errors.Join(waitErr, fmt.Errorf("%d times in generation %d: %w", conflicts[generation], generation, err))
		}
		if s.gateway.IsClosed() {
			if err := s.open(ctx, s.node); err != nil {
				return "", err
			}
		}
	}
}

// runOnce sends each request to the cluster first, so that the plain server commits nothing that the cluster refuses.
func (s *session) runOnce(ctx context.Context, txn transaction) (outcome, error) {
	var got answer
	for _, r := range txn {
		var err error
		if got, err = ask(ctx, s.gateway, r); err != nil {
			return "", err
		}
		if got.err != nil {
			switch got.err.Code {
			case mtm.CodeSerialization, mtm.CodeCannotConnect:
				return "", fmt.Errorf("%w: %v\n  at: %v", errRepeat, got, r)
			case codeLeaderChanged: // on a busy machine the cluster may exclude its leader
				if s.servers.route == schema.RouteLeader {
					return "", fmt.Errorf("%w: %v\n  at: %v", errRepeat, got, r)
				}
			case mtm.CodeOutcomeUnknown:
				return s.resolve(ctx, r, got)
			}
			if documented, ok := findRefusal(got.err, txn); ok {
				if s.tally.refuse(documented); r.call != nil {
					return refused, r.call.follow(ctx, s.gateway, s.plain)
				}
				return refused, nil
			}
		}
		want, err := ask(ctx, s.plain, r)
		if err != nil {
			return "", fmt.Errorf("the plain server: %w", err)
		}
		if want.syntaxError() {
			return "", fmt.Errorf("the generator has misspelt a statement: %w", want.err)
		}
		if !got.agrees(want) {
			return "", fmt.Errorf("the answers differ to %.100q:\n  the plain server: %v\n  node %d: %v", r, want, s.node, got)
		}
		s.tally.answered(got)
		if err := s.servers.interlude(ctx, s.origin, r.statements[0].then); err != nil {
			return "", err
		}
	}
	return outcomeOf(got), nil
}

func ask(ctx context.Context, db *pgx.Conn, r request) (answer, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	got, err := r.send(ctx, db.PgConn())
	switch {
	case err == nil:
		return got, nil
	case ctx.Err() != nil:
		return got, fmt.Errorf("%w: no answer within %v to: %v", errHang, patience, r)
	}
	return got, fmt.Errorf("the session broke: %w\n  at: %v", err, r)
}

// outcomeOf reads the answer to a transaction's last request.
func outcomeOf(last answer) outcome {
	if last.err != nil {
		return rolledBack
	}
	switch last.results[len(last.results)-1] {
	case "ROLLBACK []", "ROLLBACK PREPARED []":
		return rolledBack
	case "PREPARE TRANSACTION []":
		return prepared
	}
	return committed
}

var gidPattern = regexp.MustCompile(`mtm-\d+-\d+-\d+`)

// resolve asks for the outcome of a commit that the cluster could not tell in time, and has the plain server follow it.
func (s *session) resolve(ctx context.Context, r request, unknown answer) (outcome, error) {
	var state string
	err := poll(patience, func() error {
		ctx, cancel := context.WithTimeout(ctx, patience)
		defer cancel()
		db, err := s.servers.observer(ctx, s.origin)
		if err == nil {
			err = db.QueryRow(ctx, "SELECT mtm.outcome($1)", gidPattern.FindString(unknown.err.Detail)).Scan(&state)
		}
		if err == nil && state == "in progress" {
			return errors.New("it is still in progress")
		}
		return err
	})
	switch {
	case err != nil:
		return "", fmt.Errorf("%w: no outcome after %v: %w", errHang, unknown, err)
	case state == "aborted":
		return "", fmt.Errorf("%w: %v", errRepeat, unknown)
	}
	want, err := ask(ctx, s.plain, r)
	if err != nil {
		return "", fmt.Errorf("the plain server: %w", err)
	}
	return outcomeOf(want), nil
}
