#!/usr/bin/env bash
# Runs golangci-lint's standard linters on the Go files, tests too, that were added since the commit below. Older files are exempt,
# wherever they move. scripts/lint.sh --list prints the files that are linted.
# Its version is pinned in scripts/lint.mod. The first run takes that from conda-forge, or else builds it, which takes a few minutes.
set -euo pipefail
cd "$(dirname "$0")/.."
base=a5c4038

git cat-file -e "$base^{commit}" 2>/dev/null || { echo "commit $base is not in this clone (if it is shallow: git fetch --unshallow)" >&2; exit 1; }

# exempt prints where the files of the base are now. Moves are followed commit by commit, so that later edits do not count. A move keeps the
# base name and 30 % of the content; a path that was deleted or moved away does not pass its exemption to a new file.
exempt() {
	local changes=(--name-status --find-renames=30% -l0 --diff-filter=DR)
	{
		git ls-tree -r --name-only "$base" | sed 's/^/BASE\t/'
		git log --reverse --first-parent -m --format= "${changes[@]}" "$base..HEAD" -- '*.go'
		git diff "${changes[@]}" HEAD -- '*.go'
	} | awk -F '\t' '
		function name(path) { sub(/.*\//, "", path); return path }
		$1 == "BASE" { old[$2]; next }
		$1 ~ /^R/ && ($2 in old) && name($2) == name($3) { old[$3] }
		{ delete old[$2] }
		END { for (path in old) print path }'
}

old=$(exempt | sort)
files=$(comm -23 <(git ls-files --cached --others --exclude-standard -- '*.go' | sort -u) <(sort <(echo "$old") <(git ls-files --deleted)))
[ "${1:-}" != --list ] || { echo "$files"; exit 0; }
[ -n "$files" ] || exit 0

config=$(mktemp --suffix .yml)
trap 'rm -f "$config"' EXIT
cat >"$config" <<END
version: "2"
run: {relative-path-mode: wd, allow-serial-runners: true}
issues: {max-issues-per-linter: 0, max-same-issues: 0}
linters:
  default: standard
  settings:
    govet: {disable: [cgocall]} # it opens the sources of whichever clone has filled the build cache, which may be gone
  exclusions:
    paths-except: ['^($(paste -sd '|' <<<"${files//./\\.}"))\$']
END
version=$(sed -n 's|.*/golangci-lint/v2 v\([0-9.]*\).*|\1|p' scripts/lint.mod)
prefix=$PWD/.cache/lint-$version
linter=("$prefix/bin/golangci-lint")
[ -x "${linter[0]}" ] ||
	micromamba create --quiet --yes --no-rc --prefix "$prefix" --override-channels --channel conda-forge "golangci-lint==$version" >/dev/null 2>&1 ||
	linter=(go tool -modfile=scripts/lint.mod golangci-lint)
"${linter[@]}" run --config "$config" $(xargs dirname <<<"$files" | sort -u | sed 's|^|./|')
