#!/usr/bin/env bash
# Fails if the exported API of an importable package is incompatible with that of a release. The version of apidiff is pinned in
# scripts/apidiff.mod.
#
# Four packages of cmd/mtmctl are aliases of internal ones, and apidiff does not look behind an alias. So three checks cover them:
#   - the types and functions behind them are compared in internal/operator/NAME. apidiff cannot follow a name into another package, so
#     they are gathered there first, in a copy of the release and in a copy of today's tree;
#   - the aliases are compared with those of 0.3.0 and later, which have every released name;
#   - the mtmctl of 0.1.0 and 0.2.0 is compiled against today's tree. Later ones do not import the aliases.
set -euo pipefail
cd "$(dirname "$0")/.."
releases=(0.1.0=a5c4038 0.2.0=da77b3b 0.3.0=e6519b56 0.4.0=60ebeeb6 0.5.0=366f822a 0.6.0=ab541586)
importers=" 0.1.0 0.2.0 "
aliased=(admin overview uninstall verify)
unaliased=(overview.Database overview.Shared verify.Run verify.RunAll verify.ErrConnect) # released as the types of fields, or wrapped
# The folders of internal that are behind each package of aliases, beside operator/NAME. Those of one NAME must not declare a name twice.
behind=(cluster/admin=admin cluster/lifecycle=admin operator/runbook=admin operator/procedure=admin cluster/overview=overview cluster/teardown=uninstall cluster/verify=verify)

apidiff=$(go tool -modfile=scripts/apidiff.mod -n apidiff)
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cache=${XDG_CACHE_HOME:-$HOME/.cache}/mtm/apidiff
key=$(go env GOVERSION | cut -d ' ' -f 1)-$(cat scripts/apidiff.sh scripts/apidiff.mod | sha256sum | cut -c 1-12)
mkdir -p "$cache"

# merge FOLDER NAME makes package internal/FOLDER of the current directory a part of internal/operator/NAME.
merge() {
	local from=internal/$1 to=internal/operator/$2 package=${1##*/} file
	mkdir -p "$to"
	for file in "$from"/*.go; do mv "$file" "$to/$package-${file##*/}"; done
	find "$from" -mindepth 1 -maxdepth 1 -exec mv -t "$to" {} + # what they embed
	grep -rlZ --include='*.go' "\"mtm/$from\"" . | xargs -0 sed -Ei "s#^(\t|import )\"mtm/$from\"#\1$package \"mtm/$to\"#; s#\"mtm/$from\"#\"mtm/$to\"#"
	for file in "$to"/*.go; do
		for package in $(sed -En "s#^(\t|import )(\w+) \"mtm/$to\"#\2#p" "$file"); do sed -Ei "s/\b$package\.([A-Z])/\1/g" "$file"; done
	done
	sed -Ei "\#\"mtm/$to\"#d; s/^package \w+/package $2/" "$to"/*.go
}

# export_tree TREE FILE writes the API of a copy of the source, after it has gathered the packages behind the aliases.
export_tree() (
	cd "$1"
	rm -r cmd/mtmd # nothing of it can be imported
	mkdir -p internal/operator
	for entry in "${behind[@]}"; do
		[ ! -d "internal/${entry%=*}" ] || merge "${entry%=*}" "${entry#*=}"
	done
	for name in "${aliased[@]}"; do # older releases have them in cmd
		[ ! -d "internal/operator/$name" ] || continue
		from=cmd/internal/$name
		[ -d "$from" ] || from=cmd/mtmctl/$name
		[ -d "$from" ] || continue
		mv "$from" internal/operator/
		grep -rlZ --include='*.go' "\"mtm/$from\"" . | xargs -0 sed -i "s|\"mtm/$from\"|\"mtm/internal/operator/$name\"|"
	done
	GOFLAGS="$(go env GOFLAGS) -trimpath" "$apidiff" -m -w "$2.$$" mtm
	mv "$2.$$" "$2"
)

# export_release COMMIT FILE writes the API of a release.
export_release() {
	local source
	source=$(scripts/release-source.sh "$1")
	cp -r "$source" "$dir/$1"
	export_tree "$dir/$1" "$2"
}

# export_today FILE writes the API of the working tree.
export_today() {
	mkdir "$dir/today"
	git ls-files -z --cached --others --exclude-standard | tar -c --null -T - --ignore-failed-read --warning=no-failed-read | tar -x -C "$dir/today"
	export_tree "$dir/today" "$1"
}

# released drops the changes of internal packages, but for those of names that an alias has released.
released() {
	local name names=("${unaliased[@]}")
	for name in "${aliased[@]}"; do names+=($(sed -n "s/^\t.* = [a-z]*\./$name./p" "cmd/mtmctl/$name/released.go")); done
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

export_today "$dir/new"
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
