package postgres

import (
	"mtm/internal/base/logkey"
	"mtm/internal/base/retry"
)

// Retrying logs that an attempt at task has failed with err, and that another attempt will follow.
func (c Config) Retrying(task retry.Task, err error, attrs ...any) {
	task.FailedAs(c.Log, Severity(err), logkey.Err, err, attrs...)
}
