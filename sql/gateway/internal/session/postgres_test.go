package session

import (
	"fmt"
	"strings"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/wire"
)

// postgres is a model of a PostgreSQL session: its protocol, its transaction, and a few statements.
//
//	insert, create, select writes()   write; 25006 outside of a block
//	show writes                       does too, which the gateway cannot know
//	select 1/0                        fails
//	copy                              is COPY FROM STDIN
//	select … for update               is counted, until a rollback undoes it
type postgres struct {
	inbox   [][]byte // messages that it has not read
	partial []byte
	outbox  [][]byte // that it has not sent
	flushed int      // so many of those may be

	statements, portals map[string]string
	status              byte
	wrote, skipping     bool
	copying             byte  // the type of the message that began COPY
	cancelled           bool  // the next statement fails with 57014
	alone               []int // writes that were committed without PREPARE
	prepared            int
	wrongGuesses        int
	runs, saved         int // of locking statements in this transaction; before its savepoint
	accepted            int // so many of them were, by their trials
	miscounted          int // transactions that have committed with other runs than those
	log                 func(format string, args ...string)
}

func newPostgres(log func(string, ...string)) *postgres {
	return &postgres{statements: map[string]string{}, portals: map[string]string{}, status: 'I', log: log}
}

func (p *postgres) receive(b []byte) {
	for p.partial = append(p.partial, b...); len(p.partial) >= 5 && wire.Size(p.partial) <= len(p.partial); {
		n := wire.Size(p.partial)
		p.inbox, p.partial = append(p.inbox, p.partial[:n:n]), p.partial[n:]
	}
}

func (p *postgres) say(msg []byte, flush bool) {
	if p.outbox = append(p.outbox, msg); flush {
		p.flushed = len(p.outbox)
	}
}

func empty(typ byte) []byte { return []byte{typ, 0, 0, 0, 4} }

func (p *postgres) ready() { p.say(wire.AppendReady(nil, p.status), true) }

func (p *postgres) fail(code, text string) bool {
	if p.say(wire.AppendError(nil, 'E', "ERROR", &mtm.Error{Code: code, Msg: text}), true); p.status == 'T' {
		p.status = 'E'
	}
	return false
}

// read deals with one message.
func (p *postgres) read() {
	msg := p.inbox[0]
	p.inbox = p.inbox[1:]
	a, rest, _ := wire.Cut(msg[5:])
	b, _, _ := wire.Cut(rest)
	first, second, ok := string(a), string(b), true
	switch typ := msg[0]; {
	case p.copying != 0 && typ == 'c':
		if p.say(wire.AppendComplete(nil, "COPY 1"), false); p.copying == 'Q' {
			p.ready()
		}
		p.copying = 0
	case p.copying != 0, typ == 'd', typ == 'c':
	case typ == 'S':
		p.skipping = false
		p.ready()
	case p.skipping:
	case typ == 'H':
		p.flushed = len(p.outbox)
	case typ == 'Q':
		p.log("Query %s", first)
		for text := range strings.SplitSeq(first, ";") {
			ok = ok && p.run(strings.TrimSpace(text), 'Q')
		}
		if ok = true; p.copying == 0 {
			p.ready()
		}
	case typ == 'P':
		p.statements[first] = second
		p.say(empty('1'), false)
	case typ == 'B' && p.statements[second] == "":
		p.log("raise an error")
		ok = p.fail("26000", fmt.Sprintf("prepared statement %q does not exist", second))
	case typ == 'B':
		p.portals[first] = second
		p.say(empty('2'), false)
	case typ == 'E':
		name := p.portals[first]
		if strings.HasPrefix(name, "_mtm_") && name != "_mtm_once" {
			p.log("%s", name)
		} else {
			p.log("Execute %s", p.statements[name])
		}
		ok = p.run(p.statements[name], 'E')
	case typ == 'D':
		p.say(empty('n'), false)
	case typ == 'C':
		p.say(empty('3'), false)
	}
	p.skipping = p.skipping || !ok
}

// run runs a statement that came in a message of that type, and reports whether it has succeeded.
func (p *postgres) run(text string, typ byte) bool {
	tag, _, _ := strings.Cut(strings.ToUpper(text), " ")
	ends := tag == "COMMIT" || tag == "ROLLBACK" || tag == "PREPARE"
	writes := tag == "INSERT" || tag == "CREATE" || tag == "COPY" || text == "select writes()" || text == "show writes"
	switch cancelled := p.cancelled; {
	case cancelled:
		p.cancelled = false
		return p.fail(mtm.CodeQueryCanceled, "canceling statement")
	case strings.HasPrefix(text, "ROLLBACK TO "):
		p.status, p.runs = 'T', p.saved
	case ends:
		tag = p.end(tag, strings.HasSuffix(strings.ToUpper(text), "AND CHAIN"))
	case p.status == 'E':
		return p.fail("25P02", "current transaction is aborted")
	case strings.HasPrefix(text, "select 1/0"):
		return p.fail("22012", "division by zero")
	case text == plan.CommitGuessed[1].Text && p.wrote:
		p.wrongGuesses++
		return p.fail(plan.CodeWrongGuess, "invalid input syntax")
	case writes && p.status == 'I':
		return p.fail(mtm.CodeReadOnly, "read-only transaction")
	case tag == "SAVEPOINT":
		p.saved = p.runs
	case tag == "BEGIN":
		p.status = 'T'
	case tag == "COPY":
		p.copying, p.wrote = typ, true
		p.say(empty('G'), true)
		return true
	case tag == "INSERT":
		tag = "INSERT 0 1"
	case tag == "SELECT" && !strings.HasPrefix(text, "SELECT WHERE "):
		value := p.value(text)
		p.say(wire.End(append([]byte{'D', 0, 0, 0, 0, 0, 1, 0, 0, 0, byte(len(value))}, value...), 1), false)
	}
	if p.wrote = p.wrote || writes; strings.HasSuffix(text, " for update") {
		p.runs++
	}
	p.say(wire.AppendComplete(nil, tag), false)
	return true
}

func (p *postgres) end(tag string, chain bool) string {
	if p.status == 'T' && tag != "ROLLBACK" && p.runs != p.accepted {
		p.miscounted++
	}
	p.runs, p.accepted = 0, 0
	switch {
	case p.status == 'E':
		tag = "ROLLBACK"
	case tag == "PREPARE":
		tag = tagPrepared
		p.prepared++
	case tag == "COMMIT" && p.wrote:
		p.alone = append(p.alone, p.prepared)
	}
	if p.wrote = false; chain && p.status != 'I' {
		p.status = 'T'
	} else {
		p.status = 'I'
	}
	return tag
}

// value is what a query answers.
func (p *postgres) value(text string) string {
	switch {
	case strings.Contains(text, "'nothing'") && p.wrote:
		return "table"
	case strings.Contains(text, "'nothing'"):
		return "nothing"
	case strings.Contains(text, "'serializable' THEN 'f'"): // without a catalog, it is asked only if the answer is certain
		return "t"
	case strings.Contains(text, "pg_current_xact_id(),"):
		p.wrote = false // the other nodes get it
		return "77"
	case strings.Contains(text, " ISOLATION LEVEL "), strings.Contains(text, "'open'"), strings.Contains(text, "'lock_timeout'"):
		return ""
	}
	return "1"
}
