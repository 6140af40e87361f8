#!/usr/bin/env bash
# make dist: builds the packages mtm and mtm-referee, as .deb and .rpm, and a tarball into $DIST, for each architecture in $ARCH.
# nfpm's version is pinned in scripts/nfpm.mod. The first run builds it, which takes a minute.
set -euo pipefail
cd "$(dirname "$0")/.."
umask 022
go=${GO:-go}
dist=${DIST:-dist}
work=$(mktemp -d)
trap 'wait; rm -rf "$work"' EXIT

SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || date +%s)}
# A version that is no release number, such as a commit's hash, follows the last release, in the order of the commits.
VERSION=${VERSION:-devel}
[[ $VERSION =~ ^v?[0-9]+\.[0-9] ]] || VERSION=0.7.0+git$(date -u -d "@$SOURCE_DATE_EPOCH" +%Y%m%d%H%M%S).$VERSION
VERSION=${VERSION#v}
# For dpkg and rpm, 1.0~rc1 comes before 1.0, and a hyphen starts the package's own revision.
PACKAGE_VERSION=$(sed -E 's/-(alpha|beta|rc)/~\1/; s/-/+/g' <<<"$VERSION")
[[ $PACKAGE_VERSION =~ ^[0-9A-Za-z.+~]+$ ]] || { echo "VERSION=$VERSION: use only letters, digits and . + ~ -" >&2; exit 2; }
export SOURCE_DATE_EPOCH PACKAGE_VERSION

# Only the linker's flags differ from make build, so the compiled packages are reused.
build() { GO=$go scripts/build-for.sh "$1" -ldflags "-s -w -X main.version=$VERSION" -o "$work/bin/$1/" ./cmd/...; }
host=$($go env GOHOSTARCH)
architectures=${ARCH:-$host}
for arch in $architectures; do build "$arch"; done
export HOST_BIN=$work/bin/$host
[ -d "$HOST_BIN" ] || build "$host"
nfpm=$PWD/.cache/bin/nfpm
$go build -modfile=scripts/nfpm.mod -o "$nfpm" github.com/goreleaser/nfpm/v2/cmd/nfpm
mkdir "$work/out"

# packages ROLE UNIT builds the package that the environment describes, in both formats; see packaging/nfpm/nfpm.yaml.
packages() {
	local dir=$work/$ARCH/$1 config=$PWD/packaging/nfpm/nfpm.yaml script
	DESTDIR=$dir/root PREFIX=/usr scripts/install.sh "$1"
	gzip -9nr "$dir/root/usr/share/man"
	for script in postinst prerm postrm; do sed "s/@UNIT@/$2/" "packaging/nfpm/$script" >"$dir/$script"; done
	(cd "$dir" && "$nfpm" package --config "$config" --packager rpm --target "$work/out" >/dev/null)
	mv "$dir/root/usr/share/zsh/"{site-functions,vendor-completions}
	(cd "$dir" && "$nfpm" package --config "$config" --packager deb --target "$work/out" >/dev/null)
}

tarball() {
	local name=mtm-$VERSION-linux-$ARCH dir=$work/$ARCH/tar
	DESTDIR=$dir PREFIX=/usr/local scripts/install.sh
	mv "$dir/usr/local" "$dir/$name"
	tar -C "$dir" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" -c "$name" | gzip -n >"$work/out/$name.tar.gz"
}

for ARCH in $architectures; do
	BIN=$work/bin/$ARCH
	GLIBC=$(grep -aoh 'GLIBC_2\.[0-9]*' "$BIN"/* | sort -uV | tail -1 | cut -d _ -f 2) || GLIBC=2.17
	export ARCH BIN GLIBC
	tarball &
	NAME=mtm OTHER=mtm-referee RECOMMENDS=postgresql-client SUGGESTS=postgresql SUMMARY="synchronous multimaster for PostgreSQL" packages node mtmd.service
	NAME=mtm-referee OTHER=mtm RECOMMENDS='' SUGGESTS='' SUMMARY="referee for a two-node mtm cluster, without PostgreSQL" packages referee mtm-referee.service
	wait $!
done
(cd "$work/out" && sha256sum mtm* >SHA256SUMS)

mkdir -p "$dist"
rm -f "$dist"/mtm_*.deb "$dist"/mtm-referee_*.deb "$dist"/mtm-*.rpm "$dist"/mtm-*-linux-*.tar.gz
mv "$work"/out/* "$dist"
ls -d "$dist"/mtm*
