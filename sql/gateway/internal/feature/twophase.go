package feature

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// This file implements a client's own two-phase commit. PREPARE TRANSACTION 'x' prepares the block under a name that mtm chooses, and then
// commits a second transaction that makes every node prepare the first too, and record the client's name for it. COMMIT PREPARED and ROLLBACK
// PREPARED each commit a transaction that orders all nodes to end the prepared one. logrep/capture/user.go explains how the nodes process these
// transactions.

// TwoPhase replaces a client's PREPARE TRANSACTION, COMMIT PREPARED and ROLLBACK PREPARED with their cluster-wide equivalents.
type TwoPhase struct {
	plan.Passive
	// Announce is called before a client's PREPARE TRANSACTION, with the GID of a second transaction, whose commit makes all nodes prepare the
	// client's too. The node then knows to check the client's transaction when the second one ends, even in failure. See gateway.Commits.Announce.
	Announce func(mtm.GID)
	Retries  int    // how often COMMIT PREPARED and ROLLBACK PREPARED are retried after a conflict
	Retried  func() // counts one retry in the gateway's statistics
}

// maxGID is PostgreSQL's GIDSIZE, in bytes.
const maxGID = 200

// refusalOfGID returns an error if a client may not use gid as the name of a prepared transaction, and otherwise nil.
func refusalOfGID(gid string) *mtm.Error {
	switch {
	case strings.HasPrefix(gid, mtm.GIDPrefix):
		return &mtm.Error{
			Code: mtm.CodeReservedName, Msg: fmt.Sprintf("transaction identifier %q is reserved", gid),
			Detail: fmt.Sprintf("Identifiers that begin with %q are reserved for mtm.", mtm.GIDPrefix),
		}
	case len(gid) >= maxGID:
		return &mtm.Error{Code: mtm.CodeReservedName, Msg: fmt.Sprintf("transaction identifier %q is too long", gid)}
	}
	return nil
}

// Statement implements plan.Feature.
func (f TwoPhase) Statement(p *plan.Plan) {
	if p.Kind != statement.PrepareTx && p.Kind != statement.FinishPrepared {
		return
	}
	name, commits, tag := p.GID, p.Has(statement.Commits), "ROLLBACK PREPARED"
	if commits {
		tag = "COMMIT PREPARED"
	}
	switch e := refusalOfGID(name); {
	case p.Kind == statement.PrepareTx && p.Where.Open():
		p.Replace("PREPARE TRANSACTION", func(_ context.Context, c plan.Conn) *mtm.Error {
			if e != nil { // a refused PREPARE TRANSACTION still ends the block
				c.Rollback()
				return e
			}
			return c.Commit(plan.Request{TwoPhase: true, Prelude: prelude{name, f.Announce}})
		})
	case e != nil:
		p.Refuse(e)
	case p.Kind == statement.PrepareTx: // outside a block the statement runs unchanged, and PostgreSQL warns
	case p.Where.Open():
		p.Refuse(plan.NotInBlock(tag))
	default:
		p.Replace(tag, func(_ context.Context, c plan.Conn) *mtm.Error { return f.finish(c, name, commits) })
	}
}

var begin = plan.Once("BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE")

// finish commits or rolls back, on all nodes, the transaction that a client has prepared under name.
func (f TwoPhase) finish(c plan.Conn, name string, commit bool) *mtm.Error {
	request := plan.Request{Age: uint64(time.Now().UnixMicro()), TwoPhase: true}
	order := plan.Once("SELECT mtm.finish_prepared(" + mtm.QuoteLiteral(name) + ", " + strconv.FormatBool(commit) + ")")
	find := plan.Once("SELECT gid FROM mtm.prepared WHERE name OPERATOR(pg_catalog.=) " + mtm.QuoteLiteral(name))
	for n := 0; ; n++ {
		e := c.Restart()
		if e != nil {
			return e
		}
		request.Order = &mtm.Order{Commit: commit}
		if request.Order.Of, e = c.Ask(begin, order, find); e != nil {
			e = plan.Bare(e)
			c.Rollback()
		} else {
			e = c.Commit(request)
		}
		if e == nil || !mtm.SafeToRetry(e) || n >= f.Retries {
			return e
		}
		f.Retried()
		time.Sleep(time.Duration(n*n) * time.Millisecond)
	}
}

// prelude supplies the SQL that precedes the cluster-wide commit in a client's PREPARE TRANSACTION. It prepares the transaction under a name that mtm
// chooses, and begins a second one, which records name, the client's own identifier, on all nodes. It implements plan.Prelude.
type prelude struct {
	name     string
	announce func(mtm.GID)
}

func (p prelude) Prepare(gid mtm.GID) []plan.Step {
	return []plan.Step{
		{Job: func(context.Context, plan.Conn) *mtm.Error { p.announce(gid); return nil }},
		plan.Once("PREPARE TRANSACTION " + mtm.QuoteLiteral(gid.UserName())).Flagged(plan.Ends | plan.Commits | plan.UsersCode),
	}
}

func (p prelude) Announce(gid mtm.GID) []plan.Step {
	return []plan.Step{begin, plan.Once("SELECT mtm.announce_prepared(" + mtm.QuoteLiteral(gid.UserName()) + ", " + mtm.QuoteLiteral(p.name) + ")")}
}

func (prelude) Undo(gid mtm.GID) plan.Step {
	return plan.Once("ROLLBACK PREPARED " + mtm.QuoteLiteral(gid.UserName())).Flagged(plan.Ends)
}
