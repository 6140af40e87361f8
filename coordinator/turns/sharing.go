package turns

import (
	"cmp"

	"mtm/internal/mtm"
)

// This file decides whether the node shares the turn. Two transactions meet if they are of different nodes, and write one row at about the same
// time. A run is a series of transactions without a meeting. The demand is the number of nodes that would write at a time if none had to wait.

const (
	// Sharing needs a run of firstRun if the load has had no meeting, and else one of laterRun to longestRun.
	firstRun, laterRun, longestRun = 16, 64, 8192
	// Sharing begins at a demand of beginAt percent, or if the node has waited for half of the time. It ends at a demand below endBelow, once it
	// has lasted for atLeast: the demand does not show how long another node's transactions are.
	beginAt, endBelow, atLeast = 150, 110, 10_000 * Millisecond
	// Sharing tolerates one meeting in meetEvery transactions, and spare of them in quick succession.
	meetEvery, spare = 200, 2
	// proven is the number of transactions after which sharing has been a success.
	proven = 1000
	// forgetAfter is the time after which a failed attempt no longer lengthens the run that the next one needs.
	forgetAfter = 600_000 * Millisecond
	// A load has paused if no transaction came for this time, and that of two transactions.
	pause = 50 * Millisecond

	// Transactions are neighbours if fewer than so many came between them, within neighbourly. At a light load, rows that neighbours write show a
	// hot row before any conflict does.
	neighbours, neighbourly = 12, 1000 * Millisecond

	maxWindow = 2000 * Millisecond
	maxRows   = 8192 // in each of recentRows' maps
)

type sharing struct {
	on       bool
	began    Time
	metAt    Time
	pausedAt Time // when the load began
	clean    int  // the length of the run or, while on, the number of transactions since sharing began
	credit   int  // while on, for how many transactions no meeting is owed

	longerRun int // what the next attempt needs, after failed ones
	failedAt  Time

	hold, wait average // of this node's transactions
	period     period
	seen       [mtm.MaxNodes + 1]Time // when each node's last transaction came
	streak     streak
	rows       recentRows
	sawMeeting Time // when rows last showed one
}

// streak is a series of transactions of one node, as in a slice. Only its first ones can show a meeting with those of the slice before.
type streak struct {
	origin mtm.NodeID
	count  int
	absent Time // how long the load had gone on without the node, so that its first transactions may have waited
}

// period counts transactions by node, to compute the demand.
type period struct {
	began  Time
	waited Time // by this node, for the turn
	total  int
	of     [mtm.MaxNodes + 1]int
}

// demand is in percent.
func (p *period) demand(now, latency Time) (sum Time) {
	for _, count := range p.of {
		sum += min(100*Time(count)*latency/max(now-p.began, 1), 100)
	}
	return sum
}

func (s *sharing) took(hold, wait Time) {
	s.hold.add(hold)
	s.wait.add(wait)
}

// window is the time within which two transactions would overlap. Turns keep them apart by a cycle of waits.
func (s *sharing) window() Time {
	if s.on {
		return s.hold.value
	}
	return min(2*(s.hold.value+s.wait.value)+minSlice, maxWindow)
}

// latest returns when the last transaction came from a node other than except.
func (s *sharing) latest(except mtm.NodeID) (at Time) {
	for id, seen := range s.seen {
		if mtm.NodeID(id) != except {
			at = max(at, seen)
		}
	}
	return at
}

// resume forgets the evidence if the load has paused, since another one may begin.
func (s *sharing) resume(now Time) {
	if now-s.latest(0) > pause+2*s.hold.value {
		s.on, s.clean, s.pausedAt, s.period = false, 0, now, period{began: now}
	}
}

func (s *sharing) saw(now Time, origin mtm.NodeID, count int, rows []uint64) {
	if origin != s.streak.origin {
		s.streak = streak{origin: origin, absent: now - max(s.seen[origin], s.pausedAt)}
	}
	window, telling := s.window(), s.on
	if !s.on && s.streak.count < neighbours {
		telling = now-s.latest(origin) <= window
		window = max(window, min(s.streak.absent+s.hold.value+minSlice, maxWindow))
	}
	before := s.rows.count - s.streak.count
	s.streak.count += count
	meetings, news := s.rows.add(now, window, origin, count, rows)
	if !s.on {
		meetings += s.rows.flared(before, rows)
		news = meetings
	}
	for range min(news, count) {
		s.sawMeeting = now
		s.met(now)
	}
	// A transaction says nothing about meetings if its rows are not known, or if no other node was writing just before it.
	if meetings == 0 && len(rows) > 0 && telling {
		s.clean, s.credit = s.clean+count, min(s.credit+count, spare*meetEvery)
	}
	s.seen[origin] = now
	s.period.of[origin] += count
	if s.period.total += count; s.period.total >= firstRun {
		s.decide(now)
	}
}

// decide begins or ends sharing by the demand of the period.
func (s *sharing) decide(now Time) {
	if s.on && s.clean >= proven || now-s.failedAt > forgetAfter {
		s.longerRun = 0
	}
	demand := s.period.demand(now, s.hold.value+s.wait.value)
	switch costly := demand >= beginAt || 2*s.period.waited >= now-s.period.began; {
	case s.on && s.period.total < 2*firstRun:
		return
	case s.on && demand < endBelow && now-s.began >= atLeast:
		s.on, s.clean = false, 0
	case !s.on && costly && s.clean >= s.neededRun():
		s.on, s.began, s.clean, s.credit = true, now, 0, spare*meetEvery
	case !s.on && costly && s.period.total < 2*firstRun:
		return // the run may be complete with the next transaction
	}
	s.period = period{began: now}
}

func (s *sharing) neededRun() int {
	if s.metAt < s.pausedAt {
		return max(firstRun, s.longerRun)
	}
	return max(laterRun, s.longerRun)
}

func (s *sharing) met(now Time) {
	if s.metAt = now; s.on {
		if s.credit -= meetEvery; s.credit >= 0 {
			return
		}
		if s.clean < proven {
			s.longerRun, s.failedAt = min(max(laterRun, 4*s.longerRun), longestRun), now
		}
	}
	s.on, s.clean = false, 0
}

// recentRows knows which node has last written each row, for at least a window unless more than maxRows were written in it.
type recentRows struct {
	newer, older map[uint64]write
	since        Time // of newer
	count        int  // of all transactions
}

type write struct {
	origin mtm.NodeID
	at     Time
	count  int // recentRows.count then
	met    int // how often in succession the row has met
	first  int // recentRows.count at the row's first write
	times  int // how many payloads have written it
}

// flare is the write with which a new row has become hot.
const flare = 3

// flared counts those of rows that have just become hot, and were unknown up to transaction number before. Such a row is no node's own, and may
// be out of use again before the turn moves.
func (r *recentRows) flared(before int, rows []uint64) (hot int) {
	for _, row := range rows {
		if w := r.newer[row]; w.first > before && w.times == flare {
			hot++
		}
	}
	return hot
}

// echoes is how often one conflict can show again at its row, in transactions that are sent again or retried.
const echoes = 3

// add records the rows of count transactions, and returns how many of them another node has written within the window, or in a neighbour. news
// leaves out what may be echoes.
func (r *recentRows) add(now, window Time, origin mtm.NodeID, count int, rows []uint64) (met, news int) {
	if r.count += count; r.newer == nil || now-r.since > max(window, neighbourly) || len(r.newer) >= maxRows {
		r.newer, r.older, r.since = map[uint64]write{}, r.newer, now
	}
	for _, row := range rows {
		last, found := r.newer[row]
		if !found {
			last, found = r.older[row]
		}
		if !found || now-last.at > window && (r.count-last.count > neighbours || now-last.at > neighbourly) {
			last.met = 0
		} else if last.origin != origin {
			met++
			if last.met++; last.met == 1 || last.met > 1+echoes {
				news++
			}
		}
		if last.count != r.count {
			last.times++
		}
		r.newer[row] = write{origin, now, r.count, last.met, cmp.Or(last.first, r.count), last.times}
	}
	return met, news
}
