// Package socket makes short exchanges on TCP and Unix sockets cheaper.
//
// Package net announces each read and write to the scheduler as a call that may block, though its sockets never do. That wakes the
// runtime's monitor thread, which then polls every 20 µs, and hands the processor of a write that takes longer to another thread. A
// process that relays small messages spends more time on this than on the messages. A connection from Wrap makes the same system calls
// unannounced. It waits in the runtime's poller like any other, so deadlines and Close work as usual.
package socket
