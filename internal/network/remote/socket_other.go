//go:build !linux

package remote

import "syscall"

func limitUnacknowledged(string, string, syscall.RawConn) error { return nil }
