package manual

import (
	"errors"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
	"mtm/testcluster/devcluster"
)

// TestArm64Commits runs the programs of the Debian package in an emulator, beside this machine's PostgreSQL.
func TestArm64Commits(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	pgBin, err := devcluster.FindPgBin()
	for _, program := range []string{"qemu-aarch64", "aarch64-linux-gnu-gcc", "rpm"} {
		_, missing := exec.LookPath(program)
		err = errors.Join(err, missing)
	}
	skipOutsideCI(t, err)
	dir := sharedTempDir(t)
	require.NoError(t, runMake("dist", "ARCH=arm64", "DIST="+dir, "CGO_CFLAGS=-O0")) // the C lexer compiles much faster so
	require.Equal(t, "arm64\naarch64\n", shell(t, dir, `dpkg-deb --field mtm_*.deb Architecture; rpm -qp --qf '%{ARCH}\n' mtm-0*.rpm`))
	shell(t, dir, `dpkg-deb -x mtm_*_arm64.deb root; tar -xOf mtm-*-linux-arm64.tar.gz --wildcards '*/bin/mtmd' | cmp - root/usr/bin/mtmd
		for program in mtmd mtmctl; do
			printf '#!/bin/sh\nexec qemu-aarch64 -L /usr/aarch64-linux-gnu %s "$@"\n' "$PWD/root/usr/bin/$program" >$program; chmod +x $program
		done`)
	env := []string{"MTM_PG_BIN=" + pgBin, "PSQL=" + testcluster.Program(pgBin, "psql")}
	t.Cleanup(func() { shell(t, dir, "[ ! -d dc ] || ./mtmctl devcluster destroy --dir dc", env...) })
	require.Contains(t, shell(t, dir, `./mtmctl devcluster start --dir dc --nodes 2 --no-proxy --mtmd "$PWD/mtmd" --mtmd-set heartbeat_recv_timeout=5s
		$PSQL -X "$(./mtmctl devcluster url --dir dc --node 1)" -c "CREATE TABLE t (v text PRIMARY KEY)" -c "INSERT INTO t VALUES ('from ' || 'one')"
		$PSQL -X "$(./mtmctl devcluster url --dir dc --node 2)" -c "UPDATE t SET v = v || ' and two' RETURNING v"
		./mtmctl verify --dev dc`, env...), "from one and two")
}

// TestRPM installs, upgrades and removes the package on Debian, whose own packages rpm does not know.
func TestRPM(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	s := newSite(t)
	s.program("rpm")
	m := s.boot("db1")
	m.chooseAddresses()
	m.run("make dist; ! rpm -qlp dist/mtm-0*.rpm | grep -xE '/usr(/bin|/lib|/share|/share/man|/share/doc)?'")
	require.Regexp(t, `libc\.so\.6\(GLIBC_2\.\d+\)\(64bit\)`, m.run("rpm -qp --requires dist/mtm-0*.rpm"))
	m.run(`rpm --install --nodeps dist/mtm-referee-*.rpm; id mtm
		mtmctl cert bundle --cert-dir certs --node 1=db2:7433 --referee db1:7433; mtmctl setup certs/referee.bundle`)
	require.Contains(t, m.run("rpm --upgrade --force --nodeps dist/mtm-referee-*.rpm; systemctl is-active mtm-referee"), "The previous version is still running")
	require.Contains(t, m.run(`rpm --erase mtm-referee; [ ! -e /usr/bin/mtmctl ] && [ ! -e "/proc/$(cat /run/units/mtm-referee.pid)" ]`), "/var/lib/mtm is kept")
	m.run("rpm --install --nodeps dist/mtm-0*.rpm; mtmd --version")
}
