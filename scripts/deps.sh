#!/usr/bin/env bash
# Finds what the tests, the demo and the benchmark need, installs PostgreSQL where that is possible, and says exactly
# what is missing where it is not. With the argument "test" it also provides the programs that some tests outside
# make test need, with "long" those for containers and packages too, and with "bench" those that make bench compares mtm with.
# With "programs" it provides the applications of make test-programs. With "docs" it provides only the generator of the manual's site.
set -euo pipefail
. "$(dirname "$0")/pgbin.sh"

missing=()
have() { command -v "$1" >/dev/null 2>&1; }

install() {
	echo "installing $* (apt-get)" >&2
	update_lists
	DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "$@" >&2
}

can_install() { [ "$(id -u)" = 0 ] && have apt-get; }

updated=
update_lists() {
	if [ -z "$updated" ] && can_install; then apt-get update -qq >&2; fi
	updated=yes
}

# The Makefile adds $tools/bin to the end of PATH. Whoever names another place in MTM_TOOLS does so too.
tools=${MTM_TOOLS:-$(cd "$(dirname "$0")/.." && pwd)/.cache/tools}
libraries=$tools/root/usr/lib/$(uname -m)-linux-gnu
PATH=$PATH:$tools/bin

# extract DIRECTORY PACKAGE... puts the files of Debian packages there. It runs none of their scripts, and needs no root.
extract() {
	local root=$1 deb
	shift
	have apt-get || return 1
	echo "unpacking $* into $root" >&2
	update_lists
	rm -rf "$tools/debs"
	mkdir -p "$tools/debs" "$root"
	(cd "$tools/debs" && apt-get download -qq -o APT::Sandbox::User="$(id -un)" "$@" >&2) || return 1
	for deb in "$tools"/debs/*.deb; do dpkg-deb -x "$deb" "$root" || return 1; done
	rm -r "$tools/debs"
}

# unpack "PROGRAM..." PACKAGE... provides programs of Debian packages whose installation would start a service.
unpack() {
	local programs=$1 program
	shift
	extract "$tools/root" "$@" || return 1
	mkdir -p "$tools/bin"
	for program in $programs; do
		cat >"$tools/bin/$program" <<-END
			#!/bin/sh
			export LD_LIBRARY_PATH="$libraries" ${exports:-}
			exec "$(echo "$tools"/root/usr/*bin/"$program")" "\$@"
		END
		chmod +x "$tools/bin/$program"
	done
}

unpack_kerberos() {
	# The KDC would look for its database module in /usr/lib. A second profile, after the caller's, says where it is.
	local exports="KRB5_CONFIG=\"\${KRB5_CONFIG:-/etc/krb5.conf}:$tools/kdc.conf\""
	mkdir -p "$tools"
	printf '[dbmodules]\ndb_module_dir = %s\n' "$libraries/krb5/plugins/kdb" >"$tools/kdc.conf"
	unpack "krb5kdc kdb5_util kadmin.local kinit klist" krb5-kdc krb5-admin-server krb5-user libkrb5-3 libk5crypto3 libkrb5support0 \
		libgssapi-krb5-2 libgssrpc4 libkdb5-10 libkadm5srv-mit12 libkadm5clnt-mit12 libss2 libverto1 libverto-libev1 libev4
}

pg_major() { "$(pg_bin)/postgres" --version | grep -oE '[0-9]+' | head -1; }

# server_headers provides for testcluster/matrix, which looks in the same places. The package is only unpacked, since it depends on LLVM.
server_headers() {
	local major dir
	major=$(pg_major) || return 1
	for dir in "$(pg_bin)/../include" {,"$tools/root"}"/usr/include/postgresql/$major"; do
		[ ! -e "$dir/server/tcop/cmdtaglist.h" ] || return 0
	done
	unpack "" "postgresql-server-dev-$major"
}

# manual_tools provides for TestTools of testcluster/recipes.
manual_tools() {
	local major
	major=$(pg_major) || true
	want python3-django python3-psycopg2 ruby-activerecord ruby-pg
	want "postgresql-$major-cron" "postgresql-$major-partman" "postgresql-$major-pgq3" pgqd
	provide "slapd nagios4" slapd nagios4-core
	provide icinga2 icinga2-bin
	# The packaged launcher has an absolute path.
	[ ! -e "$libraries/icinga2/sbin/icinga2" ] || ln -sf "$libraries/icinga2/sbin/icinga2" "$tools/root/usr/sbin/"
}

# want PACKAGE... installs those that are absent. Only some tests need them, so a failure is a warning.
want() {
	local absent=() package
	for package; do
		[ "$(dpkg-query -W -f '${db:Status-Status}' "$package" 2>/dev/null)" = installed ] || absent+=("$package")
	done
	[ ${#absent[@]} = 0 ] || { can_install && install "${absent[@]}"; } || echo "warning: some tests need Debian's packages ${absent[*]}" >&2
}

test_programs() {
	have chromium || { can_install && install chromium; } || missing+=("chromium (Debian: sudo apt-get install chromium)")
	have curl || { can_install && install curl; } || missing+=("curl")
	{ have setpriv && have nsenter; } || missing+=("setpriv and nsenter (Debian: apt-get install util-linux)")
	have promtool || unpack promtool prometheus || missing+=("promtool, which comes with Prometheus")
	{ have krb5kdc && have kdb5_util && have kadmin.local && have kinit; } || unpack_kerberos ||
		missing+=("MIT Kerberos: krb5kdc, kdb5_util, kadmin.local and kinit")
	# It has an extension, which PostgreSQL finds only where the package installs it.
	[ -x /usr/lib/postgresql/15/bin/pg_repack ] || { can_install && install postgresql-15-repack; } ||
		echo "warning: could not provide pg_repack (Debian's package: postgresql-15-repack)" >&2
	server_headers || missing+=("PostgreSQL's server headers (Debian's package: postgresql-server-dev-VERSION)")
	provide haproxy haproxy
	manual_tools
	provide pgbouncer pgbouncer
}

# long_programs provides for the tests of containers and of other machines' packages. Outside CI they are skipped without these.
long_programs() {
	want podman runc netavark aardvark-dns iptables iproute2 containernetworking-plugins debootstrap rpm qemu-user gcc-aarch64-linux-gnu libc6-dev-arm64-cross
	provide "containerd containerd-shim-runc-v2 ctr" containerd
	from_conda compose docker-compose docker-compose
	from_conda kubernetes "etcd kube-apiserver kube-controller-manager kube-scheduler kube-proxy kubelet coredns kubectl helm" \
		etcd kubernetes-server=1.34 kubernetes-node=1.34 kubernetes-client=1.34 coredns kubernetes-helm
}

# from_conda NAME "PROGRAM..." PACKAGE... provides programs of conda-forge's packages, which it installs in the directory $tools/NAME.
from_conda() {
	local name=$1 programs=$2 program
	shift 2
	[ ! -x "$tools/bin/${programs##* }" ] || return 0
	if have micromamba && micromamba create --quiet --yes --no-rc --prefix "$tools/$name" --override-channels --channel conda-forge "$@" >&2; then
		mkdir -p "$tools/bin"
		for program in $programs; do ln -sf "../$name/bin/$program" "$tools/bin/"; done
	else
		echo "warning: could not provide $programs, which micromamba takes from conda-forge" >&2
	fi
}

# with_needs PACKAGE... prints these packages, and those that they need and the machine lacks.
with_needs() {
	{
		printf '%s\n' "$@"
		apt-get install -s --no-install-recommends "$@" | awk '$1 == "Inst" { print $2 }'
	} | sort -u
}

# provide "PROGRAM..." PACKAGE... unpacks the packages unless all programs are there. Only some tests and subjects of the benchmark
# need each program, so a failure is a warning here, and an error there.
provide() {
	local programs=$1 program absent=
	shift
	for program in $programs; do have "$program" || [ -x "/usr/sbin/$program" ] || absent=yes; done
	[ -n "$absent" ] || return 0
	# shellcheck disable=SC2046 # one word per package
	{ have apt-get && update_lists && unpack "$programs" $(with_needs "$@"); } ||
		echo "warning: could not provide $programs (Debian's packages: $*)" >&2
}

# application NAME PACKAGE... provides for testcluster/internal/programs, in a directory that exists only if it is complete. Installing
# these packages would start services and create databases.
application() {
	local root=$tools/programs/$1
	shift
	[ ! -d "$root" ] || return 0
	rm -rf "$root.part"
	# shellcheck disable=SC2046 # one word per package
	have apt-get && update_lists && extract "$root.part" $(with_needs "$@") && mv "$root.part" "$root"
}

# measured_applications are those whose installers make bench measures. An interpreter works only where it is installed.
measured_applications() {
	want ruby
	application kea kea-admin kea-common kea-dhcp4-server &&
		[ -x /usr/bin/ruby ] && application redmine redmine redmine-pgsql ruby-webrick
}

applications() {
	want python3
	measured_applications &&
		application powerdns pdns-server pdns-backend-pgsql &&
		application bacula bacula-{common,common-pgsql,director,director-pgsql,sd,fd,console} &&
		[ -x /usr/bin/python3 ] && application tryton tryton-server tryton-modules-{country,party} python3-psycopg2
}

bench_programs() {
	local exports="LUA_PATH=\"$tools/root/usr/share/sysbench/?.lua;;\""
	provide sysbench sysbench
	# MariaDB runs its scripts for a state transfer, and their helpers, from PATH.
	exports="PATH=\"\$PATH:$tools/root/usr/bin:$tools/root/bin\""
	provide pgbouncer pgbouncer
	provide "mariadbd mariadb-install-db mariadb wsrep_sst_rsync" mariadb-server mariadb-server-core mariadb-client-core galera-4
	go_tpc
	measured_applications || echo "warning: could not provide Kea and Redmine" >&2
}

# go_tpc builds the client of TPC-C, outside this module. The benchmark reads its output, so the version is pinned.
go_tpc() {
	local module=github.com/pingcap/go-tpc version=v1.0.12
	go version -m "$tools/bin/go-tpc" 2>/dev/null | grep -F "$module	$version	" >/dev/null && return 0
	echo "building go-tpc $version into $tools" >&2
	GOBIN=$tools/bin go install "$module/cmd/go-tpc@$version" || echo "warning: could not provide go-tpc" >&2
}

if [ "${1:-}" = docs ]; then
	want mkdocs mkdocs-material
	have mkdocs || { echo "missing: MkDocs 1.4 or newer, with its theme Material (Debian: sudo apt-get install mkdocs mkdocs-material)" >&2 && exit 1; }
	exit 0
fi

have go || missing+=("go 1.27 or newer (https://go.dev/dl)")
have gcc || have cc || missing+=("a C compiler (Debian: apt-get install gcc libc6-dev)")
if [ -z "$(pg_bin)" ] || ! [ -x "$(pg_bin)/pgbench" ]; then
	if can_install; then
		# Debian's package starts a cluster of its own, which nobody here needs.
		mkdir -p /etc/postgresql-common
		[ -e /etc/postgresql-common/createcluster.conf ] || echo 'create_main_cluster = false' >/etc/postgresql-common/createcluster.conf
		install postgresql postgresql-contrib || true
	fi
fi
bin=$(pg_bin)
if [ -z "$bin" ]; then
	missing+=("PostgreSQL 15 to 19, server and client programs (Debian: sudo apt-get install postgresql; or MTM_PG_BIN=directory with initdb)")
else
	for p in initdb postgres psql pgbench pg_basebackup; do
		[ -x "$bin/$p" ] || have "$p" || missing+=("$p, which is not in $bin nor in PATH")
	done
fi
if [ "$(id -u)" = 0 ] && ! id postgres >/dev/null 2>&1; then
	missing+=("a user postgres, because PostgreSQL refuses to run as root (adduser --system --group postgres)")
fi
case ${1:-} in
test) test_programs ;;
long) test_programs && long_programs ;;
bench) bench_programs ;;
programs) applications || missing+=("Debian's packages of PowerDNS, Tryton, Kea, Bacula and Redmine, and ruby and python3 (sudo apt-get install ruby python3)") ;;
esac

if [ ${#missing[@]} -gt 0 ]; then
	echo "missing:" >&2
	printf '  - %s\n' "${missing[@]}" >&2
	exit 1
fi
