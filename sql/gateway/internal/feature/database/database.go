// Package database makes the cluster create, rename and drop replicated databases on all nodes. Statements about other databases run unchanged.
package database

import (
	"context"
	"strings"

	"mtm/internal/mtm"
	"mtm/sql/gateway/api"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// Feature passes a session's CREATE, DROP and ALTER DATABASE, and the server-wide statements of a restore, to the cluster.
type Feature struct {
	plan.Passive
	// Concerns reports, cheaply, whether a CREATE, DROP or ALTER DATABASE might have to run on all nodes. It is false if only the main database is
	// replicated, and new databases are not replicated automatically.
	Concerns func() bool
	// Run executes a command on all nodes, or returns false if the command concerns only this node. In both cases the error may be just a notice
	// or a warning (see IsRemark).
	Run func(context.Context, api.DatabaseCommand) (taken bool, _ *mtm.Error)
	// OwnsRole reports whether mtm itself depends on the named PostgreSQL role, such as mtm_admin, which the restore of a dump must then not drop or
	// alter.
	OwnsRole func(name string) bool
}

// Statement implements plan.Feature.
func (f Feature) Statement(p *plan.Plan) {
	local := p.Kind == statement.Local && p.Has(statement.Unguarded)
	switch {
	case local && f.Concerns() && f.command(p):
	case !p.Alone || p.Where != plan.Outside || p.State.ReadOnly.Current:
	case local, (p.Kind == statement.DDL || p.Kind == statement.Write) && statement.MayBeAboutServer(p.Own()):
		f.ofDump(p)
	}
}

// ofDump hands a dump's statements about databases, tablespaces and mtm's own roles to the cluster, which may run them on all nodes, skip them or
// refuse them. If the session's settings are not those that a dump makes, the statement runs as usual.
func (f Feature) ofDump(p *plan.Plan) {
	text := p.Own()
	parsed := statement.ParseDumpCommand(text)
	if step := parsed.Step; step != statement.StepDatabase && step != statement.StepTablespace && step != statement.StepNoTemplate &&
		(step != statement.StepRole || !f.OwnsRole(parsed.Name)) {
		return
	}
	p.Replace(parsed.Tag, func(ctx context.Context, c plan.Conn) *mtm.Error {
		command, e := ask(c, text)
		switch {
		case e != nil && !strings.HasPrefix(e.Code, "42"): // an error of class 42 recurs, with its position, when the statement itself runs
			return e
		case command.Restores == 0:
			return plan.ErrDeclined
		}
		return f.run(ctx, c, command)
	})
}

// command reports whether the statement p is a command on a database, such as CREATE DATABASE. If so, it arranges that the cluster is asked first, to
// run the command on all nodes or to refuse it.
func (f Feature) command(p *plan.Plan) bool {
	text := p.Own()
	parsed, found := statement.ParseDatabaseCommand(text)
	if !found {
		return false
	}
	tag := parsed.Verb.Tag()
	// Inside a transaction block or among other statements, the gateway cannot query PostgreSQL to convert the text to UTF-8. A non-ASCII text in
	// another encoding therefore counts as unreadable, which makes the cluster refuse the command.
	if !p.Alone || p.Where != plan.Outside {
		parsed.Unreadable = parsed.Unreadable || p.State.Settings.Encoding != "UTF8" && strings.ContainsFunc(text, func(r rune) bool { return r >= 0x80 })
		p.Early = func(ctx context.Context, _ plan.Conn) *mtm.Error {
			_, e := f.Run(ctx, api.DatabaseCommand{DatabaseCommand: parsed, Refusal: notInBlock(parsed.Verb)})
			return e
		}
		return true
	}
	var refusal *mtm.Error
	if p.State.ReadOnly.Current {
		refusal = &mtm.Error{Code: "25006", Msg: "cannot execute " + tag + " in a read-only transaction"}
	}
	p.Replace(tag, func(ctx context.Context, c plan.Conn) *mtm.Error {
		command, e := ask(c, text)
		if e != nil {
			return e
		}
		command.Refusal = refusal
		return f.run(ctx, c, command)
	})
	return true
}

// notInBlock returns the error for a command on a replicated database inside a transaction block. For CREATE and DROP it is PostgreSQL's own
// error.
func notInBlock(verb statement.DatabaseVerb) *mtm.Error {
	if verb == statement.CreateDatabase || verb == statement.DropDatabase {
		return plan.NotInBlock(verb.Tag())
	}
	return &mtm.Error{
		Code: mtm.CodeNotSupported, Msg: "a replicated database cannot be renamed or closed in a transaction block",
		Hint: "Send the statement by itself.",
	}
}

// ask has PostgreSQL check the syntax of the client's statement text, and returns the parsed statement with what the cluster needs to run it: the
// session's role, its database, and whether its settings show that it is restoring a dump.
func ask(c plan.Conn, text string) (api.DatabaseCommand, *mtm.Error) {
	answer, e := c.Ask(plan.Once(text).Flagged(plan.ParseOnly|plan.Silent), plan.Once(Question, text))
	command, _ := Read(answer)
	return command, e
}

func (f Feature) run(ctx context.Context, c plan.Conn, command api.DatabaseCommand) *mtm.Error {
	var taken bool
	var result *mtm.Error
	ended := c.Await(ctx, plan.Wait{Run: func(ctx context.Context) *mtm.Error {
		if taken, result = f.Run(ctx, command); IsRemark(result) {
			return nil
		}
		return result
	}})
	if IsRemark(result) {
		c.Warn(result)
		result = nil
	}
	switch {
	case taken && result == nil: // the command has succeeded, even if a cancel request arrived too late to stop it
		return nil
	case taken && result.Code == mtm.CodeOutcomeUnknown:
		return result
	case ended != nil:
		return ended
	}
	return plan.ErrDeclined
}
