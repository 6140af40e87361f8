#!/usr/bin/env bash
# Fails if the exported API of an importable package is incompatible with that of a release. The version of apidiff is pinned in
# scripts/apidiff.mod.
set -euo pipefail
cd "$(dirname "$0")/.."
releases=(0.1.0=a5c4038 0.2.0=da77b3b)

apidiff=$(go tool -modfile=scripts/apidiff.mod -n apidiff)
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
"$apidiff" -m -w "$dir/aliases" mtm

# Three packages of cmd/mtmctl are aliases of those in internal/operator. apidiff takes such an alias for another type, and does not look behind
# it. So types are compared in a copy of the tree where the packages stand in place of their aliases; the aliases must only lack no name.
mkdir "$dir/tree"
git ls-files -z --cached --others --exclude-standard | tar -c --null --ignore-failed-read -T - | tar -x -C "$dir/tree"
for name in admin overview uninstall; do
	rm -r "$dir/tree/cmd/mtmctl/$name"
	mv "$dir/tree/internal/operator/$name" "$dir/tree/cmd/mtmctl/"
	grep -rlZ --include='*.go' "\"mtm/internal/operator/$name\"" "$dir/tree" | xargs -0 sed -i "s|\"mtm/internal/operator/$name\"|\"mtm/cmd/mtmctl/$name\"|"
done
(cd "$dir/tree" && "$apidiff" -m -w "$dir/new" mtm)

incompatible() { "$apidiff" -m -incompatible "$dir/old" "$1" 2> >(grep -v "^Ignoring internal package" >&2); }
code=0
for release in "${releases[@]}"; do
	version=${release%=*} commit=${release#*=}
	source=$(scripts/release-source.sh "$commit")
	(cd "$source" && "$apidiff" -m -w "$dir/old" mtm)
	changes=$(incompatible "$dir/new")
	aliased=$(incompatible "$dir/aliases")
	changes+=$'\n'$(grep 'removed$' <<<"$aliased" || true)
	changes=$(grep -v '^- ./sql/schema.SchemaVersion: value changed' <<<"$changes" || true) # it grows with each upgrade of the schema
	if [ -z "$changes" ]; then
		echo "the exported API is compatible with release $version ($commit)"
	else
		printf 'incompatible with release %s (%s):\n%s\n' "$version" "$commit" "$changes"
		code=1
	fi
done
exit $code
