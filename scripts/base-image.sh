#!/usr/bin/env bash
# Makes the files of a base image for the tests, which pull none: this machine's Debian release, with HAProxy. It prints the archive's path.
set -euo pipefail
cd "$(dirname "$0")/.."
release=$(. /etc/os-release && echo "$VERSION_CODENAME")
cache=${XDG_CACHE_HOME:-$HOME/.cache}/mtm
archive=$cache/base-$release-haproxy.tar
if [ ! -e "$archive" ]; then
	mkdir -p "$cache"
	root=$(mktemp -d -p /var/tmp)
	trap 'rm -rf --one-file-system "$root"' EXIT
	chmod 755 "$root"
	unshare --mount debootstrap --variant=minbase --include=haproxy "$release" "$root" | tail -1 >&2
	rm "$root"/var/cache/apt/archives/*.deb
	tar -C "$root" -cf "$archive.new" .
	mv "$archive.new" "$archive"
fi
echo "$archive"
