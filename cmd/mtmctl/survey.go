package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"mtm/admin"
	"mtm/admin/overview"
	"mtm/internal/network/cert"
	"mtm/referee"
)

// survey asks a whole cluster, starting from the specified nodes.
type survey struct {
	targets []overview.Target
	files   cert.Files
}

// survey checks the flags and the certificates.
func (t *target) survey() (survey, error) {
	nodes, err := t.open()
	if err != nil {
		return survey{}, err
	}
	t.close()
	var s survey
	for _, n := range nodes {
		s.targets = append(s.targets, overview.Target{ID: n.ID, Address: n.Peer})
	}
	s.files, err = t.files()
	return s, err
}

// call uses a new connection, so that a target that has come back is reached at once.
func (s survey) call(t overview.Target, use func(*admin.Conn) error) (err error) {
	var conn *admin.Conn
	if t.Referee {
		conn, err = admin.DialReferee(t.Address, s.files)
	} else {
		conn, err = admin.Dial(t.Address, t.ID, s.files)
	}
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	return use(conn)
}

// statuses asks every node and the referee, for at most limit. The specified nodes come first.
func (s survey) statuses(ctx context.Context, limit time.Duration) (all []nodeStatus) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	ask := func(ctx context.Context, t overview.Target) (status json.RawMessage, err error) {
		err = s.call(t, func(conn *admin.Conn) (err error) {
			status, err = conn.Status(ctx)
			return err
		})
		return status, err
	}
	for i, a := range overview.Gather(ctx, s.targets, ask) {
		all = append(all, nodeStatus{Peer: a.Address, Err: a.Err, Raw: a.Status, target: a.Target, certificates: s.certificates(ctx, a, i == 0)})
	}
	return all
}

// certificates are those of which no node tells: the referee's, and with the first answer the operator's own. One that cannot be read has no
// end; the calls that need it fail, and say why.
func (s survey) certificates(ctx context.Context, a overview.Answer, first bool) (all []overview.Certificate) {
	if name, _, _ := s.files.Owner(); first && !strings.HasPrefix(name, "node-") { // a node reports its own
		end, _ := s.files.End()
		hint := "Run mtmctl cert issue --name admin in the directory of ca.key."
		if authorities, err := os.ReadFile(s.files.CA); err == nil && !cert.AuthoritiesEnd(authorities).After(end) {
			hint = "Its authority expires with it. " + replaceAuthority + "."
		}
		all = append(all, overview.Certificate{What: "the admin certificate " + s.files.Cert, End: end, Hint: hint})
	}
	if a.Referee && a.Err == nil {
		end, _ := s.files.EndAt(ctx, a.Address, referee.Name)
		shown := overview.Certificate{What: "the referee's certificate", End: end, Hint: overview.RenewalHint(referee.Name)}
		var status referee.Status
		if json.Unmarshal(a.Status, &status) == nil && status.RefusedFiles != "" {
			shown.Refused = errors.New(status.RefusedFiles)
		}
		all = append(all, shown)
	}
	return all
}

// eachNode calls the nodes that answered the survey all, at once. It returns the error of each node, also of those that did not.
func (s survey) eachNode(ctx context.Context, all []nodeStatus, nodes []overview.Node, use func(context.Context, int, *admin.Conn) error) []error {
	ctx, cancel := context.WithTimeout(ctx, askWait)
	defer cancel()
	errs := make([]error, len(nodes))
	var calls sync.WaitGroup
	for i, n := range nodes {
		at := slices.IndexFunc(all, func(s nodeStatus) bool { return s.Peer == n.Address })
		switch {
		case at < 0:
			errs[i] = fmt.Errorf("%w: the address of node %d is not known; name it with --node", admin.ErrNotReachable, n.ID)
		case all[at].Err != nil:
			errs[i] = all[at].Err
		default:
			calls.Go(func() { errs[i] = s.call(all[at].target, func(conn *admin.Conn) error { return use(ctx, i, conn) }) })
		}
	}
	calls.Wait()
	return errs
}

func overviewOf(all []nodeStatus) overview.Overview {
	answers := make([]overview.Answer, len(all))
	for i, n := range all {
		answers[i] = overview.Answer{Target: n.target, Status: n.Raw, Err: n.Err, Certificates: n.certificates}
	}
	return overview.Compute(answers, time.Now())
}

func failures(all []nodeStatus) (failed error) {
	for _, n := range all {
		failed = errors.Join(failed, unwrapTransport(n.Err))
	}
	return failed
}

// plainError is the error of a call, without what the transport has wrapped it in.
type plainError struct{ error }

func (e plainError) Error() string { return overview.Plain(e.error.Error()) }
func (e plainError) Unwrap() error { return e.error }

func unwrapTransport(err error) error {
	if err == nil {
		return nil
	}
	return plainError{err}
}
