// Package programs installs real applications from Debian 12 in a database, each by its own installer. Its tests run them on clusters
// (make test-programs), and the benchmark measures the installers. docs/programs.md has the results.
//
// scripts/deps.sh unpacks each program below a directory of its own, its root. A site is one program with one database URL and
// a directory for its configuration and logs. A program writes only there, and talks only on loopback.
package programs
