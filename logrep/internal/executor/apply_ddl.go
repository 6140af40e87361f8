package executor

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgproto3"

	"mtm/internal/mtm"
	"mtm/logrep/internal/ddltext"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/nodestate"
)

// runDDL executes the statement in d with the role and settings that it had on its origin.
func (t *applyTxn) runDDL(d ddltext.Message) error {
	if err := t.checkStartPath(d); err != nil {
		return err
	}
	if err := t.checkLeftovers(d.NamedSettings); err != nil {
		return err
	}
	t.dropViews()
	t.settle()
	run := []string{d.Text}
	if d.Prepare != "" {
		run = []string{d.Deallocate(), d.Prepare, d.Text, d.Deallocate()}
	}
	role := cmp.Or(d.Role, d.SessionUser)
	kept, trusted, err := t.ddlRunner(d.SessionUser, role)
	switch {
	case err != nil:
		return err
	case trusted, len(run) == 1 && d.AltersRoleSetting():
		run = slices.Concat([]string{d.Enter() + d.EnterNamed() + d.EnterRole()}, run, []string{d.Leave()})
	case kept.Made && len(run) == 1:
		t.tainted = true
		run = []string{fmt.Sprintf("SELECT mtm.replay_as(%d, %s, %s)", kept.Role, mtm.QuoteLiteral(d.Enter()+d.EnterNamed()), mtm.QuoteLiteral(d.Text))}
	default:
		t.tainted = true
		run = contained(&d, run, t.runner(role), role)
	}
	if err := t.drain(); err != nil {
		return err
	}
	run = append([]string{d.Locks()}, run...)
	for _, sql := range run {
		t.fe.SendQuery(&pgproto3.Query{String: sql})
	}
	if err := t.Flush(); err != nil {
		return err
	}
	var first error
	for range run {
		err := t.SimpleAnswer()
		if _, broken := err.(*BrokenError); broken {
			return err
		}
		if first == nil {
			first = err
		}
	}
	if st, is := first.(*stmtError); is {
		st.replayed = true
	}
	if first != nil {
		return first
	}
	return t.relationsAgain()
}

// relationsAgain drops the session's prepared statements, which DDL may have invalidated. It rebuilds the relations from the payload's earlier
// Relation messages, because PostgreSQL repeats those only for tables that changed.
func (t *applyTxn) relationsAgain() error {
	old := t.known
	t.rels, t.state = map[uint32]*applyRel{}, nodestate.NewState()
	if err := t.forgetOutdated(); err != nil {
		return err
	}
	t.known = map[uint32][]byte{}
	for _, body := range old {
		rel, id, err := t.relation(body)
		if err != nil {
			return err
		}
		t.rels[id], t.known[id] = rel, body
	}
	return nil
}

// contained returns the statements that run texts with the rights of role, through that role's SECURITY DEFINER function runner. They then drop the
// function, unless DROP OWNED has done so, and restore the session's settings.
func contained(d *ddltext.Message, texts []string, runner, role string) []string {
	run := []string{"GRANT EXECUTE ON FUNCTION " + runner + "(pg_catalog.text) TO " + postgres.QuoteIdent(d.SessionUser), d.Enter() + d.EnterNamed()}
	for i, text := range texts {
		if i > 0 {
			run = append(run, unaltered(runner, role))
		}
		run = append(run, "SELECT "+runner+"("+mtm.QuoteLiteral(text)+")")
	}
	return append(run, d.Leave(), "DROP FUNCTION IF EXISTS "+runner+"(pg_catalog.text)", secure,
		"SELECT pg_catalog.set_config(name, reset_val, true) FROM pg_catalog.pg_settings WHERE setting IS DISTINCT FROM reset_val "+
			"AND context IN ('user', 'superuser') AND NOT pg_catalog.starts_with(name, 'transaction_') AND name NOT IN ('seed', 'search_path')")
}
