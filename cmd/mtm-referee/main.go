// Command mtm-referee is mtmd --referee without the code of a node, and so needs less memory.
package main

import "mtm/daemon/program"

// version is set at link time.
var version = "devel"

func main() {
	program.Program{
		Name: "mtm-referee", Version: version,
		Short: "Gives a cluster of two nodes its third vote",
		Long: "mtm-referee gives a cluster of two nodes its third vote. It needs no PostgreSQL.\n\n" +
			"It does what mtmd --referee does, with less memory, and reads the same file, flags and MTM_NAME variables.\n" +
			"SIGTERM stops it.",
	}.Main()
}
