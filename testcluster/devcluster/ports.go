package devcluster

import (
	"fmt"
	"math/rand/v2"
	"net"
	"syscall"
)

// Ports are taken below the range from which the kernel takes those of outgoing connections (32768 on Linux), so that
// a port stays free while its owner is down.
const firstPort, lastPort = 20000, 32000

// freePorts finds n ports of 127.0.0.1 where nobody listens now, and reserves them.
func freePorts(n int) ([]int, error) {
	const all = lastPort - firstPort
	ports := make([]int, 0, n)
	start := rand.IntN(all)
	for i := 0; len(ports) < n; i++ {
		if i == all {
			return nil, fmt.Errorf("found no %d free ports on 127.0.0.1 between %d and %d", n, firstPort, lastPort)
		}
		port := firstPort + (start+i)%all
		l, err := net.Listen("tcp", addr(port))
		if err != nil {
			continue
		}
		defer l.Close() // held until all are found
		if reserve(port) {
			ports = append(ports, port)
		}
	}
	return ports, nil
}

// reserve keeps other clusters from choosing a port while its owner is down or not yet started. It binds the UDP port of the same number
// until this process ends, and reports false if another has done so.
func reserve(port int) bool {
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_DGRAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return false
	}
	if syscall.Bind(fd, &syscall.SockaddrInet4{Port: port, Addr: [4]byte{127, 0, 0, 1}}) != nil {
		_ = syscall.Close(fd)
		return false
	}
	return true
}

// taker gives one port after the other.
func taker(ports []int) func() int {
	return func() int {
		port := ports[0]
		ports = ports[1:]
		return port
	}
}

func addr(port int) string { return fmt.Sprintf("127.0.0.1:%d", port) }
