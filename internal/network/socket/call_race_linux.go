//go:build race

package socket

import "syscall"

// The race detector learns from these two which memory a call touches, and that a write precedes the read that receives it.

func receive(fd uintptr, b []byte) (int, error) { return syscall.Read(int(fd), b) }

func send(fd uintptr, b []byte) (int, error) { return syscall.Write(int(fd), b) }
