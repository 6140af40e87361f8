#!/usr/bin/env bash
# scripts/release-source.sh COMMIT prints the directory with that commit's files. It is the same each time, so Go compiles them only once.
set -euo pipefail
cd "$(dirname "$0")/.."
dir=$PWD/.cache/source-$1
if [ ! -d "$dir" ]; then
	git cat-file -e "$1^{commit}" 2>/dev/null || { echo "commit $1 is not in this clone (if it is shallow: git fetch --unshallow)" >&2; exit 1; }
	mkdir -p .cache
	aside=$(mktemp -d -p .cache)
	trap 'rm -rf "$aside"' EXIT
	git archive "$1" | tar -x -C "$aside"
	mv -T "$aside" "$dir" 2>/dev/null || [ -d "$dir" ] # another run may have been faster
fi
echo "$dir"
