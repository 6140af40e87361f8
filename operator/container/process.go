package container

import (
	"context"
	"os"
	"os/exec"
	"syscall"
)

// process is a program that runs until it is told to stop.
type process struct {
	cmd  *exec.Cmd
	done chan struct{} // closed when it has ended
	err  error         // then, why
}

// command has its own process group, so that the signals of a terminal reach only this process, which passes them on in order.
func command(ctx context.Context, env []string, words ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, words[0], words[1:]...)
	cmd.Env, cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = env, os.Stdout, os.Stderr, &syscall.SysProcAttr{Setpgid: true}
	return cmd
}

func start(env []string, words ...string) (*process, error) {
	p := &process{cmd: command(context.Background(), env, words...), done: make(chan struct{})}
	if err := p.cmd.Start(); err != nil {
		return nil, err
	}
	go func() {
		defer close(p.done)
		p.err = p.cmd.Wait()
	}()
	return p, nil
}

func (p *process) signal(s os.Signal) { _ = p.cmd.Process.Signal(s) } // it may have ended

// stop waits without a bound: the container's runtime has one.
func (p *process) stop(s os.Signal) error {
	p.signal(s)
	<-p.done
	return p.err
}
