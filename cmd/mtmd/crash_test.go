package main

import (
	"os"
	"os/exec"
	"runtime/debug"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

const crashVariable = "MTMD_TEST_CRASH"

// crashes are ways in which the Go runtime ends a process, by what it prints of each.
var crashes = map[string]func(){
	"panic: on purpose":                           func() { go panic("on purpose") },
	"fatal error: sync: unlock of unlocked mutex": func() { new(sync.Mutex).Unlock() },
	"fatal error: stack overflow": func() {
		debug.SetMaxStack(1 << 16)
		var deeper func(int) int
		deeper = func(n int) int { return deeper(n+1) + 1 }
		deeper(0)
	},
	"SIGQUIT": func() { _ = syscall.Kill(os.Getpid(), syscall.SIGQUIT) },
}

// TestCrashIsNotTakenForWrongConfiguration runs main in a child process, which then crashes.
func TestCrashIsNotTakenForWrongConfiguration(t *testing.T) {
	if name := os.Getenv(crashVariable); name != "" {
		require.NoError(t, syscall.Setrlimit(syscall.RLIMIT_CORE, &syscall.Rlimit{}))
		os.Args = strings.Fields("mtmd " + os.Getenv(crashVariable+"_ARGS"))
		main()
		crashes[name]()
		select {}
	}
	child := func(crash, args string) (string, syscall.WaitStatus) {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$", "-test.timeout=1m")
		cmd.Env = append(os.Environ(), "GOTRACEBACK=", crashVariable+"="+crash, crashVariable+"_ARGS="+args)
		out, err := cmd.CombinedOutput()
		require.Error(t, err, "%s", out)
		return string(out), cmd.ProcessState.Sys().(syscall.WaitStatus)
	}
	for name := range crashes {
		out, status := child(name, "--version")
		require.Contains(t, out, name)
		signals := []syscall.Signal{syscall.SIGABRT}
		if name == "SIGQUIT" { // The runtime then stops each thread wherever it is to print its stack, and that can fault.
			signals = append(signals, syscall.SIGSEGV)
		}
		require.Contains(t, signals, status.Signal(), "%s: exit code %d\n%s", name, status.ExitStatus(), out)
	}
	_, status := child("none", "--no-such-flag")
	require.Equal(t, 2, status.ExitStatus())
}
