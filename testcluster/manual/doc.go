// Package manual tests docs/install.md: it extracts the page's commands and runs them, with its roles, its line of pg_hba.conf and the
// files of packaging. It has tests only.
//
// A machine is a temporary directory and a loopback address. The commands and the installed files are changed in these ways, and no others:
//
//   - db1 to db4 are loopback addresses; 0.0.0.0 and 127.0.0.1 are the machine's; the ports 5433, 7433 and 8433 are free ones;
//   - /etc, /usr/bin, /var/lib and /var/run are below the machine's directory;
//   - what the page shows for db1 and node 1 is repeated with the number of each other machine, as it says;
//   - useradd does nothing, and install and runuser ignore the user mtm: mtmd runs as the user of the test;
//   - editor sets node_id, peer_advertise and the certificate, as the comment beside it says;
//   - systemctl is played by the test, which runs the ExecStart of the installed unit;
//   - PGPASSWORD answers psql's prompt.
//
// The recipe for user objects in schema mtm needs an older release; the upgrade test of package scenario runs it.
//
// Each PostgreSQL is made by initdb, with the local lines of Debian's pg_hba.conf and no TCP port.
package manual
