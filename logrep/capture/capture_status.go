package capture

import (
	"context"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"mtm/internal/mtm"
)

// startReplication asks for the slot's changes from where it was confirmed, or from resume if that is later.
func startReplication(conn *pgconn.PgConn, slot, publication string, resume resumption, skipsApplied bool) error {
	options := pglogrepl.StartReplicationOptions{Mode: pglogrepl.LogicalReplication, PluginArgs: []string{
		"proto_version '3'", fmt.Sprintf(`publication_names '"%s"'`, slotName(publication)), "messages 'on'",
		fmt.Sprintf("streaming '%t'", resume.streamed == 0), "two_phase 'on'",
	}}
	if skipsApplied {
		options.PluginArgs = append(options.PluginArgs, "origin 'none'")
	}
	// The caller has made conn interruptible. With a context, pgconn would reset the deadline by which that works.
	if err := pglogrepl.StartReplication(context.Background(), conn, slotName(slot), pglogrepl.LSN(resume.at), options); err != nil {
		return fmt.Errorf("read slot %q: %w", slot, err)
	}
	return nil
}

// status sends status updates: regularly, when the walsender asks, and to wake it.
func (c *Capture) status(ctx context.Context, conn *pgconn.PgConn) error {
	for {
		seen, confirmed := c.positions()
		if c.home == nil {
			confirmed = c.others.confirm(confirmed)
		}
		if err := sendStatus(conn, seen, confirmed); err != nil {
			return err
		}
		last := time.Now()
		c.postpone(last)
		if err := c.untilDue(ctx, last); err != nil {
			return err
		}
	}
}

// untilDue waits until an update is wanted. last is when the last one was sent.
func (c *Capture) untilDue(ctx context.Context, last time.Time) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		due, now := c.due(last), time.Now()
		if !now.Before(due) {
			return nil
		}
		timer.Reset(due.Sub(now))
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-c.kick:
		case <-timer.C:
		}
	}
}

// due is when the next update is wanted: at once if the walsender asked for it, or when a transaction that was prepared
// has not been decoded in time.
func (c *Capture) due(last time.Time) time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.asked {
		return last
	}
	next := last.Add(c.cfg.StatusInterval)
	for _, e := range c.expected {
		if e.due.Before(next) {
			next = e.due
		}
	}
	return next
}

// postpone gives what is still not decoded twice the time, now that an update was sent for it.
func (c *Capture) postpone(now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.asked = false
	for _, e := range c.expected {
		if !now.Before(e.due) {
			e.updates++
			e.due = now.Add(mtm.Backoff(expectFirst, expectMax, e.updates+1))
		}
	}
}

// positions is what has been seen, and what PostgreSQL may forget: what the sink acknowledged, and all idle WAL
// when nothing that was delivered waits for that. That is never beyond where the log has been searched.
func (c *Capture) positions() (seen, confirmed mtm.LSN) {
	c.mu.Lock()
	defer c.mu.Unlock()
	confirmed = min(c.acked, c.delivered)
	if c.delivered <= c.acked {
		confirmed = max(confirmed, c.idle)
	}
	if len(c.unreadFrom) > 0 {
		confirmed = min(confirmed, c.unreadFrom[0])
	}
	return max(c.idle, c.delivered), min(confirmed, c.others.searched())
}

// postgresEpoch is the start of the year 2000 in Unix microseconds.
const postgresEpoch = 946_684_800_000_000

// sendStatus writes a standby status update. PostgreSQL takes a flush position of zero as none.
//
// It runs beside the reader, and so must not use pgconn's buffer: when a read fails, pgconn sends Terminate through that.
func sendStatus(conn *pgconn.PgConn, seen, confirmed mtm.LSN) error {
	update := []byte{pglogrepl.StandbyStatusUpdateByteID}
	for _, position := range []mtm.LSN{seen, confirmed, confirmed} { // written, flushed, applied
		update = binary.BigEndian.AppendUint64(update, uint64(position))
	}
	update = binary.BigEndian.AppendUint64(update, uint64(time.Now().UnixMicro()-postgresEpoch))
	update = append(update, 1) // asks for a reply, which shows that the walsender is alive, and how far it is
	message, err := (&pgproto3.CopyData{Data: update}).Encode(nil)
	if err == nil {
		_, err = conn.Conn().Write(message)
	}
	return err
}
