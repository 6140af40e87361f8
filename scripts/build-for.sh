#!/usr/bin/env bash
# scripts/build-for.sh ARCH ARGUMENT... is go build for that architecture. PostgreSQL's lexer is C, so another than this machine's needs
# a cross compiler: Debian's, or that of CC_FOR_amd64 or CC_FOR_arm64.
set -euo pipefail
go=${GO:-go}
arch=$1
shift
[ "$arch" != "$($go env GOHOSTARCH)" ] || exec $go build "$@"
case $arch in
amd64) cc=${CC_FOR_amd64:-x86_64-linux-gnu-gcc} packages="gcc-x86-64-linux-gnu libc6-dev-amd64-cross" ;;
arm64) cc=${CC_FOR_arm64:-aarch64-linux-gnu-gcc} packages="gcc-aarch64-linux-gnu libc6-dev-arm64-cross" ;;
*) echo "ARCH=$arch: it must be amd64 or arm64" >&2; exit 2 ;;
esac
command -v "${cc%% *}" >/dev/null || { echo "$cc is missing (Debian: sudo apt-get install $packages; or set CC_FOR_$arch)" >&2; exit 1; }
GOARCH=$arch CGO_ENABLED=1 CC=$cc exec $go build "$@"
