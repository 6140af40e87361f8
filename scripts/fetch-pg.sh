#!/usr/bin/env bash
# Installs PostgreSQL 16, 17 and 18 for tests, from conda-forge, and prints the directory of programs of each:
# scripts/fetch-pg.sh [version...]
set -euo pipefail
cd "$(dirname "$0")/.."

command -v micromamba >/dev/null || {
	echo "fetch-pg: micromamba is missing: https://mamba.readthedocs.io/en/latest/installation/micromamba-installation.html" >&2
	exit 1
}

# As root, PostgreSQL runs as the user postgres, who must be able to enter the directory.
cache=${MTM_PG_CACHE:-$PWD/.cache/pg}
mkdir -p "$cache"
if [ "$(id -u)" = 0 ] && ! setpriv --reuid=postgres --regid=postgres --clear-groups sh -c "cd '$cache'" 2>/dev/null; then
	cache=/var/tmp/mtm-pg
	mkdir -p "$cache"
fi

exec 9<"$cache" && flock 9 # tests that overlap may ask at the same time

[ $# -gt 0 ] || set -- 16 17 18
for version in "$@"; do
	case $version in 16 | 17 | 18) ;; *) echo "fetch-pg: no version $version (there are: 16 17 18)" >&2; exit 2 ;; esac
	dir=$cache/conda-$version
	if ! "$dir/bin/postgres" --version >/dev/null 2>&1; then
		echo "installing PostgreSQL $version from conda-forge" >&2
		rm -rf "$dir"
		micromamba create --quiet --yes --no-rc --prefix "$dir" --override-channels --channel conda-forge "postgresql=$version" >&2
		"$dir/bin/postgres" --version >&2
	fi
	echo "$dir/bin"
done
