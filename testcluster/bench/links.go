package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"golang.org/x/sync/errgroup"

	"mtm/testcluster/devcluster"
	"mtm/testcluster/faultproxy"
)

// startLinked starts a cluster whose links can be delayed, with the table of updateAccount.
func (l *lab) startLinked(ctx context.Context, nodes int) (*system, error) {
	s, err := l.start(ctx, "mtm", devcluster.Options{Nodes: nodes})
	if err != nil {
		return nil, err
	}
	if err := s.fillAccounts(ctx); err != nil {
		return nil, errors.Join(err, s.stop(ctx))
	}
	return s, nil
}

// delay adds half of a round trip to each direction of every link.
func (s *system) delay(ctx context.Context, roundTrip time.Duration) error {
	for a := 1; a <= len(s.urls); a++ {
		for b := a + 1; b <= len(s.urls); b++ {
			if err := s.cluster.Slow(ctx, fmt.Sprintf("%d-%d", a, b), roundTrip/2, 0); err != nil {
				return err
			}
		}
	}
	return nil
}

// delayedTurn lets clients update single rows over delayed links. What a change of the delay disturbs is left out.
func (s *system) delayedTurn(ctx context.Context, clients sessions, roundTrip time.Duration, seconds int) (sample, error) {
	if err := s.delay(ctx, roundTrip); err != nil {
		return sample{}, err
	}
	if _, err := clients.repeat(ctx, 0, updateAccount); err != nil {
		return sample{}, err
	}
	return s.metered(func() (sample, error) { return clients.repeat(ctx, time.Duration(seconds)*time.Second, updateAccount) })
}

// echoTime is the median round trip of a byte through a fault proxy that is set to roundTrip. It is longer, because timers fire late.
func echoTime(ctx context.Context, roundTrip time.Duration) (took time.Duration, err error) {
	ports, err := freePorts(ctx, 3)
	if err != nil {
		return 0, err
	}
	control, near, far := loopbackAddr(ports[0]), loopbackAddr(ports[1]), loopbackAddr(ports[2])
	var g errgroup.Group
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer func() {
		cancel()
		err = errors.Join(err, g.Wait())
	}()
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", far)
	if err != nil {
		return 0, err
	}
	context.AfterFunc(ctx, func() { _ = listener.Close() })
	g.Go(func() error {
		if conn, err := listener.Accept(); err == nil { // otherwise the other end fails
			_, _ = io.Copy(conn, conn)
			_ = conn.Close()
		}
		return nil
	})
	there := faultproxy.Direction{From: 1, To: 2}
	p, err := faultproxy.New(control, []faultproxy.Link{{Direction: there, Listen: near, Upstream: far}})
	if err != nil {
		return 0, err
	}
	g.Go(func() error { return p.Run(ctx) })
	rule := faultproxy.Rule{Delay: roundTrip / 2}
	if err := (faultproxy.Client{Control: control}).Set(ctx, map[faultproxy.Direction]faultproxy.Rule{there: rule, there.Reverse(): rule}); err != nil {
		return 0, err
	}
	return ping(ctx, near)
}

// ping is the median time that an echo server takes. The server must hang up when ctx ends.
func ping(ctx context.Context, addr string) (time.Duration, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return 0, err
	}
	defer func() { _ = conn.Close() }()
	var times []time.Duration
	start, b := time.Now(), make([]byte, 1)
	for range 15 {
		began := time.Now()
		if _, err := conn.Write(b); err != nil {
			return 0, err
		}
		if _, err := conn.Read(b); err != nil {
			return 0, err
		}
		times = append(times, time.Since(began))
	}
	return sampleOf(times, time.Since(start)).latency, nil
}
