// Command mtmd runs beside one PostgreSQL and makes it a node of a synchronous multimaster cluster.
//
// This package only connects the parts, which are in mtm/internal. main.go reads the configuration, parts.go lists the parts and what
// each one needs, daemon.go takes the process from its start to its shutdown, and front.go configures the gateway.
package main
