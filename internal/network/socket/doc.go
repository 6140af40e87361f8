// Package socket makes short exchanges on TCP and Unix sockets cheaper than package net does.
//
//   - It does not announce a read or write to the scheduler as a call that may block. That would wake the runtime's monitor thread.
//   - It reads only when the kernel has said that there is something. Package net tries first, and so finds nothing once per message.
//   - It is not woken when the other side of a Unix socket reads.
//
// For that, a connection from Wrap leaves the runtime's poller for an epoll instance that all share. One goroutine waits for that, in
// the runtime's poller.
package socket
