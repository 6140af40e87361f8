//go:build !linux

package gateway

import "net"

// hungUp needs POLLRDHUP. Without it a statement runs to its end.
func hungUp(net.Conn) bool { return false }
