// Package database has the cluster create, rename and drop the databases that it replicates. For the others, the statements run as they are.
package database

import (
	"context"
	"strings"

	"mtm"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// Command is such a statement, with what the cluster must know of its session.
type Command struct {
	statement.DatabaseCommand
	Role    string     // current_user
	Current string     // the session's database
	Refusal *mtm.Error // if it is the cluster's to run; nil: it may run

	Restores statement.DumpStep // 0: the session restores no dump, and the statement is a DatabaseCommand
	Text     string             // in UTF-8
	Relayed  bool               // the session's database is not replicated
	Single   bool               // the statement is from the dump of one database, and not from the beginning of a server's
}

// Feature is that.
type Feature struct {
	plan.Passive
	// Concerns reports, cheaply, whether any command may be the cluster's.
	Concerns func() bool
	// Run returns false if the command is not the cluster's. Either way, the error may be a remark (IsRemark).
	Run func(context.Context, Command) (taken bool, _ *mtm.Error)
	// OwnsRole reports whether mtm depends on a role. It may be nil.
	OwnsRole func(name string) bool
}

// Statement implements plan.Feature.
func (f Feature) Statement(p *plan.Plan) {
	local := p.Kind == statement.Local && p.Has(statement.Unguarded)
	switch {
	case local && f.Concerns() && f.command(p):
	case !p.Alone || p.Where != plan.Outside || p.State.ReadOnly.Current || f.OwnsRole == nil:
	case local, (p.Kind == statement.DDL || p.Kind == statement.Write) && statement.MayBeAboutServer(p.Own()):
		f.ofDump(p)
	}
}

// ofDump plans a statement that is the cluster's only in a restore.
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
		case e != nil && !strings.HasPrefix(e.Code, "42"): // else PostgreSQL says it again, with its position
			return e
		case command.Restores == 0:
			return plan.ErrDeclined
		}
		return f.run(ctx, c, command)
	})
}

// command plans a statement.DatabaseCommand, and reports whether it is one.
func (f Feature) command(p *plan.Plan) bool {
	text := p.Own()
	parsed, found := statement.ParseDatabaseCommand(text)
	if !found {
		return false
	}
	tag := parsed.Verb.Tag()
	if !p.Alone || p.Where != plan.Outside { // nothing may run in the session, so a name that is not ASCII cannot be read
		parsed.Unreadable = parsed.Unreadable || p.State.Settings.Encoding != "UTF8" && strings.ContainsFunc(text, func(r rune) bool { return r >= 0x80 })
		p.Early = func(ctx context.Context, _ plan.Conn) *mtm.Error {
			_, e := f.Run(ctx, Command{DatabaseCommand: parsed, Refusal: notInBlock(parsed.Verb)})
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

// notInBlock is PostgreSQL's own refusal, where it has one.
func notInBlock(verb statement.DatabaseVerb) *mtm.Error {
	if verb == statement.CreateDatabase || verb == statement.DropDatabase {
		return plan.NotInBlock(verb.Tag())
	}
	return &mtm.Error{
		Code: mtm.CodeNotSupported, Msg: "a replicated database cannot be renamed or closed in a transaction block",
		Hint: "Send the statement by itself.",
	}
}

// ask has PostgreSQL check the syntax, and describe the session.
func ask(c plan.Conn, text string) (Command, *mtm.Error) {
	answer, e := c.Ask(plan.Once(text).Flagged(plan.ParseOnly|plan.Silent), plan.Once(Question, text))
	command, _ := Read(answer)
	return command, e
}

func (f Feature) run(ctx context.Context, c plan.Conn, command Command) *mtm.Error {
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
	case taken && result == nil: // also if a cancel request came too late
		return nil
	case taken && result.Code == mtm.CodeOutcomeUnknown:
		return result
	case ended != nil:
		return ended
	}
	return plan.ErrDeclined
}
