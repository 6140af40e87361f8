#!/usr/bin/env bash
# Fails if the exported API of an importable package is incompatible with that of the commit below. The version of apidiff is pinned in
# scripts/apidiff.mod.
set -euo pipefail
cd "$(dirname "$0")/.."
base=a5c4038

git cat-file -e "$base^{commit}" 2>/dev/null || { echo "commit $base is not in this clone (if it is shallow: git fetch --unshallow)" >&2; exit 1; }
apidiff=$(go tool -modfile=scripts/apidiff.mod -n apidiff)
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
mkdir "$dir/base"
git archive "$base" | tar -x -C "$dir/base"
(cd "$dir/base" && "$apidiff" -m -w "$dir/old" mtm)
"$apidiff" -m -w "$dir/new" mtm
changes=$("$apidiff" -m -incompatible "$dir/old" "$dir/new")
changes=$(grep -v '^- ./sql/schema.SchemaVersion: value changed' <<<"$changes" || true) # it grows with each upgrade of the schema
[ -z "$changes" ] || { printf 'incompatible with %s:\n%s\n' "$base" "$changes"; exit 1; }
echo "the exported API is compatible with $base"
