//go:build !linux

package socket

import "net"

// Quiet returns conn, whose reader never pauses: only Linux can hide a socket from the poller.
func Quiet(conn net.Conn, _ func(Pause)) (net.Conn, error) { return conn, nil }
