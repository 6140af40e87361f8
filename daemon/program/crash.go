package program

import "runtime/debug"

// abortOnCrash makes a panic, a fatal error of the runtime and SIGQUIT end the process by SIGABRT. Go's default is exit code 2, which
// is exitUsage: a service manager would take the crash for a wrong configuration, and not start mtmd again.
func abortOnCrash() { debug.SetTraceback("crash") }
