#!/usr/bin/env bash
# Fails if the exported API of an importable package is incompatible with that of a release. The version of apidiff is pinned in
# scripts/apidiff.mod.
set -euo pipefail
cd "$(dirname "$0")/.."
releases=(0.1.0=a5c4038 0.2.0=da77b3b)
# These packages of cmd/mtmctl are aliases of cmd/internal. apidiff does not look behind an alias, so their types are compared there.
moved=(admin overview)

apidiff=$(go tool -modfile=scripts/apidiff.mod -n apidiff)
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
"$apidiff" -m -w "$dir/new" mtm
code=0
for release in "${releases[@]}"; do
	version=${release%=*} commit=${release#*=}
	git cat-file -e "$commit^{commit}" 2>/dev/null || { echo "commit $commit is not in this clone (if it is shallow: git fetch --unshallow)" >&2; exit 1; }
	mkdir "$dir/$commit"
	git archive "$commit" | tar -x -C "$dir/$commit"
	(cd "$dir/$commit" && "$apidiff" -m -w "$dir/old" mtm)
	changes=$("$apidiff" -m -incompatible "$dir/old" "$dir/new" 2> >(grep -v "^Ignoring internal package" >&2))
	for name in "${moved[@]}"; do
		[ -d "$dir/$commit/cmd/mtmctl/$name" ] || continue
		(cd "$dir/$commit" && "$apidiff" -w "$dir/old" "mtm/cmd/mtmctl/$name")
		changes+=$'\n'$("$apidiff" -incompatible -allow-internal "$dir/old" "mtm/cmd/internal/$name")
	done
	changes=$(grep -v '^- ./sql/schema.SchemaVersion: value changed' <<<"$changes" || true) # it grows with each upgrade of the schema
	if [ -z "$changes" ]; then
		echo "the exported API is compatible with release $version ($commit)"
	else
		printf 'incompatible with release %s (%s):\n%s\n' "$version" "$commit" "$changes"
		code=1
	fi
done
exit $code
