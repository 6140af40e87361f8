package main

import "os"

// spareHeap is how much more garbage the heap may gather before it is collected, in bytes: a daemon lives on some 3 MiB, and would
// collect several times a second under load.
const spareHeap = 8 << 20

// ballast counts as live, but is never touched, and so takes no memory. A higher GOGC would also multiply a large buffer that happens to
// be live at a collection.
var ballast []byte

// collectSeldom has the garbage collector let spareHeap gather, and as much as there is live. GOGC in the environment goes before.
func collectSeldom() {
	if os.Getenv("GOGC") == "" && ballast == nil {
		ballast = make([]byte, spareHeap)
	}
}
