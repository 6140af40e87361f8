package engine

import (
	"context"

	"mtm/coordinator"
	"mtm/coordinator/locks"
	"mtm/internal/mtm"
	"mtm/sql/gateway/api"
)

// Rows returns the interface through which the database's sessions take cluster-wide row locks.
func (d Database) Rows() api.Rows { return rowsIn{d} }

type rowsIn struct{ d Database }

// Locked implements api.Rows.
func (r rowsIn) Locked(ctx context.Context, span mtm.LockSpan) (mtm.TakenRows, error) {
	_, capture, release, err := r.d.useCapture(ctx)
	if err != nil {
		return mtm.TakenRows{}, err
	}
	defer release()
	taken, err := capture.LockedRows(ctx, span)
	for i := range taken.Rows {
		taken.Rows[i].Key.Database = r.d.id
	}
	return taken, err
}

// At implements api.Rows.
func (r rowsIn) At(ctx context.Context, place mtm.RowPlace) (row mtm.LockedRow, found bool) {
	_, capture, release, err := r.d.useCapture(ctx)
	if err != nil {
		return row, false
	}
	defer release()
	row, found = capture.RowAt(ctx, place)
	row.Key.Database = r.d.id
	return row, found
}

// Search implements api.Rows.
func (r rowsIn) Search(ctx context.Context, near mtm.LockedRow, pages uint32, ids []mtm.RowID) ([]mtm.LockedRow, error) {
	_, capture, release, err := r.d.useCapture(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	return capture.SearchRows(ctx, near, pages, ids)
}

// Occupy implements api.Rows.
func (r rowsIn) Occupy(ctx context.Context, pid int32, rows []mtm.LockedRow) (leave func() (blocked bool), err error) {
	_, capture, release, err := r.d.useCapture(ctx)
	if err != nil {
		return nil, err
	}
	vacate, err := capture.OccupyRows(ctx, uint32(pid), rows)
	if err != nil {
		release()
		return nil, err
	}
	return func() bool {
		defer release()
		return vacate()
	}, nil
}

// Try implements api.Rows.
func (r rowsIn) Try(ctx context.Context, pid int32, rows []mtm.LockedRow) (granted, denied []mtm.LockedRow, e *mtm.Error) {
	requests := make([]locks.Request, len(rows))
	for i, row := range rows {
		requests[i] = locks.Request{PID: uint32(pid), Key: row.Key, Mode: row.Mode, Try: true}
	}
	answers, e := r.d.locks.awaitMany(ctx, requests)
	for i, a := range answers {
		switch {
		case a.Granted:
			granted = append(granted, rows[i])
		case a.Err == nil:
			denied = append(denied, rows[i])
		case a.Err.Code != locks.CodeTooMany && a.Err.Code != mtm.CodeNotSupported:
			r.d.locks.withdraw(requests)
			return nil, nil, a.Err
		}
	}
	return granted, denied, e
}

// Await implements api.Rows.
func (r rowsIn) Await(ctx context.Context, pid int32, row mtm.LockedRow) *mtm.Error {
	_, e := r.d.locks.Acquire(ctx, pid, row.Key, row.Mode, false)
	return e
}

// Queue implements api.Rows.
func (r rowsIn) Queue(pid int32, row mtm.LockedRow) (withdraw func()) {
	c := r.d.locks
	c.mu.Lock()
	defer c.mu.Unlock()
	c.last++
	request := locks.Request{Ticket: c.last, PID: uint32(pid), Key: row.Key, Mode: row.Mode}
	c.post(coordinator.AcquireLock{Request: request})
	return func() { c.withdraw([]locks.Request{request}) }
}

// Release implements api.Rows.
func (r rowsIn) Release(pid int32, rows []mtm.LockedRow, after mtm.GID) {
	batch := make(coordinator.LockBatch, len(rows))
	for i, row := range rows {
		batch[i] = coordinator.ReleaseLock{PID: uint32(pid), Key: row.Key, Mode: row.Mode, After: after}
	}
	r.d.locks.postAll(batch)
}
