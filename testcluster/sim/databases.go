package main

import (
	"mtm/coordinator"
	"mtm/internal/mtm"
)

// In a third of the runs the rows lie in several databases. A transaction stays in one, which its payload must name wherever it is applied.

// plantMixedGroup joins transactions of several databases.
const plantMixedGroup = "mixed-group"

const maxDatabases = 3

func (w *world) databases() int {
	if w.plant == plantMixedGroup || w.plant == "" && w.seed%3 == 0 {
		return maxDatabases
	}
	return 1
}

// databaseOf is that of a row. An even row and the next are neighbours.
func (w *world) databaseOf(key int) mtm.DatabaseID { return mtm.DatabaseID(key / 2 % w.databases()) }

// keysOfOneDatabase draws the rows of a transaction.
func (w *world) keysOfOneDatabase() (draw func() int) {
	first := -1
	return func() int {
		for {
			key := w.rng.IntN(w.keys)
			if first < 0 {
				first = key
			}
			if w.databaseOf(key) == w.databaseOf(first) {
				return key
			}
		}
	}
}

// writtenIn is the database of the first of the clients' rows.
func (w *world) writtenIn(images []image) mtm.DatabaseID {
	for _, im := range images {
		if im.key >= 0 && im.key < w.keys {
			return w.databaseOf(im.key)
		}
	}
	return mtm.HomeDatabase
}

// checkDatabase fails the run if p would be applied to a database that lacks its rows.
func (n *node) checkDatabase(gid mtm.GID, p mtm.Payload) {
	images, _ := n.content(p)
	for _, im := range images {
		if im.key >= 0 && im.key < n.w.keys && n.w.databaseOf(im.key) != p.Database {
			n.w.fail("S9: n%d applies row %d of %v to database %d", n.id, im.key, gid, p.Database)
		}
	}
}

// handOver gives the state machine what the slot has delivered, and notes whose slot that was.
func (s *slot) handOver(ev coordinator.Captured) {
	if s.handed == nil {
		s.handed = map[coordinator.AckCapture]bool{}
	}
	s.handed[coordinator.AckCapture{LSN: ev.LSN, Database: ev.Payload.Database}] = true
	s.pg.n.push(ev)
}
