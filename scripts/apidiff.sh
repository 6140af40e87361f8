#!/usr/bin/env bash
# Fails if the exported API of an importable package is incompatible with that of a release. The version of apidiff is pinned in
# scripts/apidiff.mod.
#
# Four packages of cmd/mtmctl are aliases of those in internal/operator, and apidiff does not look behind an alias. So three checks cover them:
#   - the types and functions behind them are compared in internal/operator, to which the release's own are moved first;
#   - the aliases are compared with those of 0.3.0 and later, which have every released name;
#   - the mtmctl of 0.1.0 and 0.2.0 is compiled against today's tree. Later ones do not import the aliases.
set -euo pipefail
cd "$(dirname "$0")/.."
releases=(0.1.0=a5c4038 0.2.0=da77b3b 0.3.0=e6519b56 0.4.0=60ebeeb6 0.5.0=366f822a)
importers=" 0.1.0 0.2.0 "
aliased=(admin overview uninstall verify)
unaliased=(overview.Database overview.Shared verify.Run verify.RunAll verify.ErrConnect) # released as the types of fields, or wrapped

apidiff=$(go tool -modfile=scripts/apidiff.mod -n apidiff)
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cache=${XDG_CACHE_HOME:-$HOME/.cache}/mtm/apidiff
key=$(go env GOVERSION | cut -d ' ' -f 1)-$(cat scripts/apidiff.sh scripts/apidiff.mod | sha256sum | cut -c 1-12)
mkdir -p "$cache"

# export_release COMMIT FILE writes the API of a release, with the packages behind the aliases where they are today.
export_release() {
	local source tree=$dir/$1 name from
	source=$(scripts/release-source.sh "$1")
	cp -r "$source" "$tree"
	rm -r "$tree/cmd/mtmd" # nothing of it can be imported
	mkdir -p "$tree/internal/operator"
	for name in "${aliased[@]}"; do
		[ ! -d "$tree/internal/operator/$name" ] || continue
		from=cmd/internal/$name
		[ -d "$tree/$from" ] || from=cmd/mtmctl/$name
		[ -d "$tree/$from" ] || continue
		mv "$tree/$from" "$tree/internal/operator/"
		grep -rlZ --include='*.go' "\"mtm/$from\"" "$tree" | xargs -0 sed -i "s|\"mtm/$from\"|\"mtm/internal/operator/$name\"|"
	done
	(cd "$tree" && GOFLAGS="$(go env GOFLAGS) -trimpath" "$apidiff" -m -w "$2.$$" mtm)
	mv "$2.$$" "$2"
}

# released drops the changes of internal packages, but for those of names that an alias has released.
released() {
	local name names=("${unaliased[@]}")
	for name in "${aliased[@]}"; do names+=($(sed -n 's/^\t.* = //p' "cmd/mtmctl/$name/released.go")); done
	awk -v names="${names[*]}" '
		BEGIN { gsub(/ /, "|", names); kept = "/internal/operator/(" names ")([^A-Za-z0-9_]|$)" }
		/^(! second, different message|  first: |  second: )/ { next } # the tool remarks on a change, which it also lists
		{ subject = $0; sub(/: .*/, "", subject); gsub(/[(*)]/, "", subject) }
		subject ~ kept || subject !~ /\/internal\//'
}

# compile_mtmctl COMMIT prints the compiler's errors. The release's files are laid over the tree, so nothing else is compiled again.
compile_mtmctl() {
	local source file entries=
	source=$(scripts/release-source.sh "$1")
	while read -r file; do
		entries+="${entries:+,}\"${file/#cmd\/mtmctl/cmd/released}\": \"$source/$file\""
	done < <(cd "$source" && find cmd -regex 'cmd/\(mtmctl\|internal/[a-z]*\)/[^/]*\.go')
	echo "{\"Replace\": {$entries}}" >"$dir/overlay"
	go list -overlay "$dir/overlay" -export ./cmd/released >/dev/null 2>"$dir/errors" || { echo "- its mtmctl does not compile:" && cat "$dir/errors"; }
}

"$apidiff" -m -w "$dir/new" mtm
code=0
for release in "${releases[@]}"; do
	version=${release%=*} commit=${release#*=}
	old=$cache/$commit-$key
	[ -f "$old" ] || export_release "$commit" "$old"
	"$apidiff" -m -incompatible -allow-internal "$old" "$dir/new" | released >"$dir/changes"
	[[ $importers != *" $version "* ]] || compile_mtmctl "$commit" >>"$dir/changes"
	changes=$(grep -v '^- ./sql/schema.SchemaVersion: value changed' "$dir/changes" || true) # it grows with each upgrade of the schema
	if [ -z "$changes" ]; then
		echo "the exported API is compatible with release $version ($commit)"
	else
		printf 'incompatible with release %s (%s):\n%s\n' "$version" "$commit" "$changes"
		code=1
	fi
done
exit $code
