// Package database has the cluster create, rename and drop the databases that it replicates. For the others, the statements run as they are.
package database

import (
	"context"
	"encoding/hex"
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
}

// Feature is that.
type Feature struct {
	plan.Passive
	// Concerns reports, cheaply, whether any command may be the cluster's.
	Concerns func() bool
	// Run returns false if the command is not the cluster's. An error with SQLSTATE 00000 is a notice.
	Run func(context.Context, Command) (taken bool, _ *mtm.Error)
}

// inUTF8 gives role, database and the text $1, each in UTF-8 and hex.
const inUTF8 = `SELECT pg_catalog.string_agg(pg_catalog.encode(pg_catalog.convert_to(part, 'UTF8'), 'hex'), ' ')
	FROM pg_catalog.unnest(ARRAY[current_user::pg_catalog.text, pg_catalog.current_database()::pg_catalog.text, $1::pg_catalog.text]) part`

// Statement implements plan.Feature.
func (f Feature) Statement(p *plan.Plan) {
	if p.Kind != statement.Local || !p.Has(statement.Unguarded) || !f.Concerns() {
		return
	}
	text := p.Own()
	parsed, found := statement.ParseDatabaseCommand(text)
	if !found {
		return
	}
	tag := parsed.Verb.Tag()
	if !p.Alone || p.Where != plan.Outside { // nothing may run in the session, so a name that is not ASCII cannot be read
		parsed.Unreadable = parsed.Unreadable || p.State.Settings.Encoding != "UTF8" && strings.ContainsFunc(text, func(r rune) bool { return r >= 0x80 })
		p.Early = func(ctx context.Context, _ plan.Conn) *mtm.Error {
			_, e := f.Run(ctx, Command{DatabaseCommand: parsed, Refusal: notInBlock(parsed.Verb)})
			return e
		}
		return
	}
	var refusal *mtm.Error
	if p.State.ReadOnly.Current {
		refusal = &mtm.Error{Code: "25006", Msg: "cannot execute " + tag + " in a read-only transaction"}
	}
	p.Replace(tag, func(ctx context.Context, c plan.Conn) *mtm.Error { return f.run(ctx, c, text, refusal) })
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

func (f Feature) run(ctx context.Context, c plan.Conn, text string, refusal *mtm.Error) *mtm.Error {
	answer, e := c.Ask(plan.Once(text).Flagged(plan.ParseOnly), plan.Once(inUTF8, text))
	if e != nil {
		return e
	}
	var parts [3]string
	for i, field := range strings.SplitN(answer, " ", len(parts)) {
		part, _ := hex.DecodeString(field) // PostgreSQL has encoded it
		parts[i] = string(part)
	}
	command := Command{Role: parts[0], Current: parts[1], Refusal: refusal}
	command.DatabaseCommand, _ = statement.ParseDatabaseCommand(parts[2])
	var taken bool
	var result *mtm.Error
	ended := c.Await(ctx, plan.Wait{Run: func(ctx context.Context) *mtm.Error {
		taken, result = f.Run(ctx, command)
		return result
	}})
	switch {
	case result != nil && result.Code == mtm.CodeSuccess:
		c.Warn(result)
		return nil
	case taken && result == nil: // also if a cancel request came too late
		return nil
	case taken && result.Code == mtm.CodeOutcomeUnknown:
		return result
	case ended != nil:
		return ended
	}
	return plan.ErrDeclined
}
