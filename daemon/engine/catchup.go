package engine

import (
	"sync"
	"time"

	"mtm/coordinator"
	"mtm/internal/mtm"
)

// catchUp tells how a recovery gets on: by how fast it did lately, and by how large rows were.
type catchUp struct {
	taken func() (rows, bytes uint64) // over so far

	mu    sync.Mutex
	donor mtm.NodeID
	marks []mark // of the last seconds, oldest first
}

type mark struct {
	at     time.Time
	behind uint64
}

const (
	markEach   = 250 * time.Millisecond
	markWindow = 10 * time.Second
)

// Progress is about what is still to come; 0: not known.
type Progress struct {
	Rows uint64
	Rate uint64 // bytes per second by which the node comes nearer, whatever the others write meanwhile
	Left time.Duration
}

// note takes in a status. A donor that has yet to count says 0 or 1.
func (c *catchUp) note(now time.Time, s coordinator.Status) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s.Donor != c.donor {
		c.donor, c.marks = s.Donor, nil
	}
	if s.Donor == 0 || s.Behind <= 1 || len(c.marks) > 0 && now.Sub(c.marks[len(c.marks)-1].at) < markEach {
		return
	}
	for len(c.marks) > 1 && now.Sub(c.marks[1].at) > markWindow {
		c.marks = c.marks[1:]
	}
	c.marks = append(c.marks, mark{now, s.Behind})
}

// now is how s, the newest status, gets on.
func (c *catchUp) now(s coordinator.Status) (p Progress) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s.Donor == 0 || s.Behind == 0 || s.Donor != c.donor {
		return p
	}
	if rows, bytes := c.taken(); bytes > 0 {
		p.Rows = uint64(float64(s.Behind) * float64(rows) / float64(bytes))
	}
	if len(c.marks) == 0 {
		return p
	}
	first, last := c.marks[0], c.marks[len(c.marks)-1]
	if passed := last.at.Sub(first.at).Seconds(); passed > 0 && first.behind > last.behind {
		rate := float64(first.behind-last.behind) / passed
		p.Rate, p.Left = uint64(rate), time.Duration(float64(s.Behind)/rate*float64(time.Second))
	}
	return p
}
