// Package manual tests docs/install.md, upgrade.md, balancers.md, containers.md and kubernetes.md, and what make dist and make image build: it
// extracts the pages' commands and runs them as printed. It has tests only.
//
// A machine is a mount and PID namespace with private copies of /etc, /usr, /var and /run, so dpkg, useradd, pg_ctlcluster and mtmctl setup are the
// real ones, and this machine stays as it is. The tests are skipped where namespaces or mounts are denied, as they are without root, and
// outside CI also without Debian's PostgreSQL.
// A machine differs from a real one in these ways, and no others:
//
//   - db1 to db4, and db9, are loopback addresses. Since the machines share a network, each mtmd.toml has the addresses to listen on before setup runs,
//     and PostgreSQL has no TCP port;
//   - systemctl is a script (testdata/systemctl), which runs the installed unit's ExecStart as its User;
//   - scp copies to the machine's home directory, and sudo is runuser;
//   - make dist runs once for all tests, and make copies its result;
//   - every question is answered with y.
//
// The recipe for user objects in schema mtm needs an older release; the upgrade test of package scenario runs it.
package manual
