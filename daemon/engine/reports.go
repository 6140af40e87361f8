package engine

import (
	"slices"

	"mtm/coordinator/certify"
	"mtm/coordinator/reports"
	"mtm/internal/mtm"
)

// These methods implement the gateway's check of SERIALIZABLE transactions that only read. Package reports has the terms.

// Claims returns what the writer gid claims if it is no pivot, and if it is one. pivot is empty if it cannot be one.
func (s sessionCertifier) Claims(gid mtm.GID, since uint64, pending []mtm.GID) (plain, pivot string) {
	g := s.gate
	g.mu.Lock()
	claim := reports.Claim{From: mtm.GID{Origin: gid.Origin, Gen: gid.Gen, Seq: g.next}}
	for other, c := range g.waiting {
		if other != gid && c.prepared.IsZero() {
			claim.Also = append(claim.Also, other.Seq)
		}
	}
	g.mu.Unlock()
	slices.Sort(claim.Also)
	plain = claim.String()

	g.serial.mu.Lock()
	defer g.serial.mu.Unlock()
	first, concurrent := g.serial.reports.Concurrent(gid.Origin, since)
	for _, user := range pending { // it has become visible long after the transaction that announced it
		if user.Origin == gid.Origin && (!concurrent || user.Seq < first.Seq) {
			first, concurrent = user, true
		}
	}
	if !concurrent {
		return plain, ""
	}
	if first.Seq < claim.From.Seq {
		claim.From = first
	}
	return plain, claim.String()
}

// CheckSnapshot checks a snapshot that was taken after Mark returned since. pending is as for Certify.
func (s sessionCertifier) CheckSnapshot(since uint64, pending []mtm.GID) (at uint64, failure *mtm.Error) {
	c := s.gate.serial
	c.mu.Lock()
	defer c.mu.Unlock()
	probe := certify.Transaction{GID: mtm.GID{Origin: s.gate.id}, Pending: pending}
	if conflict, found := c.history.Register(probe, certify.Mark(since)); found {
		return 0, serializationFailure(conflict)
	}
	c.history.Decided(probe.GID, false)
	time, ok := c.reports.Snapshot(since)
	if !ok {
		return 0, errInversion()
	}
	return uint64(time), nil
}

// CheckReport checks again a snapshot that has passed CheckSnapshot, for a transaction that writes nothing.
func (s sessionCertifier) CheckReport(at uint64) *mtm.Error {
	c := s.gate.serial
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.reports.Report(reports.Time(at)) {
		return errInversion()
	}
	return nil
}

func errInversion() *mtm.Error {
	return notSerializable("The transaction's snapshot may have a commit of another node, and lack one that precedes it.")
}

func errReported() *mtm.Error {
	return notSerializable("The transaction has read what a concurrent one wrote, and a read-only transaction on another node may have seen only that one.")
}

func notSerializable(detail string) *mtm.Error {
	e := serializationFailure(certify.Conflict{})
	e.Detail = detail
	return e
}
