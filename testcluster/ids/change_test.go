package ids

import (
	"fmt"
	"strings"
	"time"
)

const (
	// headStart lets a statement meet the open transactions before they end. No check depends on whether it did.
	headStart = 100 * time.Millisecond

	// A limit of mtm: once a node has drawn more uncommitted values than this, ALTER … INCREMENT may fail with 40001, or repeat
	// those of a node that is away. A program then changes INCREMENT only together with RESTART.
	mostUncommitted = 4096

	// mostRetries is for a change that meets the handovers of other programs, of which one may follow another.
	mostRetries = 5
)

// change is a setval, an ALTER or a TRUNCATE.
type change struct {
	sql      string
	to       definition
	isSetval bool

	moves  bool // the sequence goes to value and called
	value  int64
	called bool
}

// point is a value in the first half of d's range.
func (p *program) point(d definition) int64 {
	v := d.start + p.pick[int64](0, 0, 1, 4, 100, 1000)
	if v > d.start+(d.hi-max(d.start, 0))/2 || v > d.hi {
		return d.start
	}
	return v
}

func (p *program) newChange() change {
	c := change{to: p.definition, moves: true, value: p.start}
	switch p.random.IntN(10) {
	case 0, 1:
		c.sql = "TRUNCATE {t} RESTART IDENTITY"
		return c
	case 2, 3:
		c.value = p.point(c.to)
	case 4:
		c.value = p.last + min(p.pick[int64](0, 1, 7, 5000, 20_000_000), p.remaining()/4)
	default:
		return p.newAlter()
	}
	c.isSetval, c.called = true, p.oneIn(2)
	c.sql = fmt.Sprintf(p.pick(setvals...), p.sign*c.value, c.called)
	return c
}

func (p *program) newAlter() change {
	c := change{to: p.definition, moves: p.oneIn(3) || p.wrapped()}
	var options []string
	switch what := p.random.IntN(6); {
	case what < 2:
		c.to.step = p.pick[int64](1, 2, 7, 50)
		c.moves = c.moves || p.uncommitted() > mostUncommitted
		options = append(options, fmt.Sprint("INCREMENT ", p.sign*c.to.step))
	case what < 4:
		c.to.hi = max(p.last, p.start)
		c.to.hi += min(p.pick[int64](10, 3000, 100_000, 50_000_000), p.widest-max(c.to.hi, 0))
		options = append(options, fmt.Sprint(map[int64]string{1: "MAXVALUE ", -1: "MINVALUE "}[p.sign], p.sign*c.to.hi))
	case what < 5 && !p.keyed && p.cache == 1:
		c.to.cycle = !p.cycle
		options = append(options, map[bool]string{true: "CYCLE", false: "NO CYCLE"}[c.to.cycle])
	default:
		c.moves = true
	}
	c.sql = "ALTER SEQUENCE {s}"
	if p.identity {
		c.sql = "ALTER TABLE {t} ALTER id"
		if len(options) > 0 {
			c.sql += " SET"
		}
	}
	c.value = p.point(c.to)
	if c.moves && c.value == p.start {
		options = append(options, "RESTART")
	} else if c.moves {
		options = append(options, fmt.Sprint("RESTART WITH ", p.sign*c.value))
	}
	c.sql += " " + strings.Join(options, " ")
	return c
}

// change makes a random change: as a single statement, which may meet open transactions, or in a block that also draws.
func (p *program) change(single, block *session) {
	inBlock, commits := p.oneIn(4), p.oneIn(2)
	if meets := p.oneIn(2); inBlock || !meets {
		p.endBlocks()
	}
	c, alone := p.newChange(), len(p.open) == 0
	clears := c.moves && c.value <= p.last && !strings.HasPrefix(c.sql, "TRUNCATE")
	if alone && clears {
		p.must(single, "TRUNCATE {t}")
	}
	switch {
	case inBlock:
		p.changeInBlock(block, c, commits || c.isSetval) // one server does not undo a setval, and mtm may
	case alone:
		_, err := p.run(single, c.sql, 0)
		for tries := mostRetries; tries > 0 && p.computes() && sqlstate(err) == "40001"; tries-- {
			p.note("-- the retry")
			_, err = p.run(single, c.sql, 0)
		}
		p.changed(c, err, true)
	default:
		p.changeBesideBlocks(single, c)
	}
	if c.isSetval && p.cache > 1 { // on one server too, the other sessions would keep their cached values
		if inBlock {
			p.exact = 0 // the block's own cache goes too
		}
		for _, s := range p.sessions {
			if s.conn != nil {
				p.must(s, "DISCARD SEQUENCES")
			}
		}
	}
}

func (p *program) changeInBlock(s *session, c change, commit bool) {
	before := p.clone()
	p.beginBlock(s)
	_, err := p.run(s, c.sql, 0)
	if !p.changed(c, err, true) {
		p.endBlock(s, false)
		return
	}
	p.drawBy(s, p.pick(draws...), min(3, max(1, p.certain())), false)
	if !p.endBlock(s, commit) {
		before.exact = 0
		if c.isSetval { // the draw found the sequence at its end; a second setval settles where it is
			_, err = p.run(s, c.sql, 0)
			p.changed(c, err, false)
			return
		}
		p.model = before
	}
}

// changeBesideBlocks sends the statement, and then ends the blocks that it may wait for. The model puts it after them.
func (p *program) changeBesideBlocks(s *session, c change) {
	t := p.begin(s.node, s.id)
	p.touch(t)
	statement, done := p.send(s, c.sql, 0), make(chan struct{})
	var err error
	go func() {
		defer close(done)
		_, err = statement()
	}()
	select {
	case <-done:
	case <-time.After(headStart):
	}
	for _, other := range p.sessions { // no retry, since it could draw before or after the change
		if open := other.tx; open != nil {
			other.tx = nil
			sql := p.pick("COMMIT", "ROLLBACK")
			_, failed := p.run(other, sql, 0)
			if failed != nil && sqlstate(failed) != "40001" {
				p.check(fmt.Errorf("%w: %w", errRefusal, failed))
			}
			p.check(p.end(open, failed == nil && sql == "COMMIT"))
		}
		if p.err != nil && other != s {
			other.close()
		}
	}
	<-done
	p.check(p.end(t, false))
	if sqlstate(err) == "40001" {
		p.note("  -- %v", err)
		_, err = p.run(s, c.sql, 0)
	}
	if p.changed(c, err, false) && c.moves {
		p.must(s, "TRUNCATE {t}")
	}
}

// changed gives the model a change, or judges its error. alone says that no other transaction was open.
func (p *program) changed(c change, err error, alone bool) bool {
	if err != nil {
		after := p.clone()
		after.definition, after.exact = c.to, 0
		// What cannot be kept may be refused. As on one server, so is a bound that the sequence has passed, perhaps by a gap.
		code, isAlter := sqlstate(err), strings.HasPrefix(c.sql, "ALTER")
		passed := !c.moves && c.to.hi < p.hi && ((p.called || p.unseen > 0) && after.certain() == 0 || (p.gapped || p.computes()) && !p.unstepped())
		if allowed := isAlter && code == "0A000" || passed && code == "22023"; !allowed {
			p.check(fmt.Errorf("%w: %w", map[bool]error{true: errReset, false: errRefusal}[c.moves], err))
		}
		return false
	}
	if !c.moves {
		p.alter(c.to)
		return true
	}
	// Only a setval that goes back is a reset. One that goes forward may be followed by a gap.
	resets := !c.isSetval || c.value < p.kept || c.value == p.start && !c.called
	p.definition = c.to
	p.reset(c.value, c.called, resets && alone && p.away == 0)
	return true
}
