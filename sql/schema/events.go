package schema

import (
	"context"
	_ "embed"
	"encoding/json"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
)

//go:embed events.sql
var eventsSQL string

// Event is a row of mtm.events.
type Event struct {
	Seq      uint64    `json:"seq"`
	Time     time.Time `json:"event_time"`
	Node     int       `json:"node"`
	Kind     string    `json:"kind"`
	Severity string    `json:"severity"`
	Message  string    `json:"message"`
}

// PublishEvents makes events the rows of mtm.events. Those up to the number stored are there already, from an earlier call.
func PublishEvents(ctx context.Context, conn *pgx.Conn, events []Event, stored uint64) error {
	kept, fresh := []int64{}, []Event{}
	for _, e := range events {
		if e.Seq <= stored {
			kept = append(kept, int64(e.Seq))
		} else {
			fresh = append(fresh, e)
		}
	}
	text, err := json.Marshal(fresh)
	if err != nil {
		return fmt.Errorf("encode the events: %w", err)
	}
	err = inTx(ctx, conn, func(tx pgx.Tx) error {
		b := &pgx.Batch{}
		b.Queue(`SET LOCAL synchronous_commit = off`)
		b.Queue(`DELETE FROM mtm.event_state WHERE seq <> ALL ($1)`, kept)
		b.Queue(`INSERT INTO mtm.event_state SELECT * FROM json_populate_recordset(NULL::mtm.event_state, $1)`, string(text))
		if _, err := tx.Exec(ctx, `SET LOCAL lock_timeout = '100ms'`); err != nil { // before the batch is parsed
			return err
		}
		return tx.SendBatch(ctx, b).Close()
	})
	if err != nil {
		return fmt.Errorf("publish the events: %w", err)
	}
	return nil
}
