//go:build !linux

package socket

import (
	"net"
	"time"
)

// Wrap returns conn: only Linux has the cheaper calls.
func Wrap(conn net.Conn) net.Conn { return conn }

// HungUp is false: only Linux tells.
func HungUp(net.Conn) bool { return false }

func limitUnacknowledged(net.Conn, time.Duration) {}
