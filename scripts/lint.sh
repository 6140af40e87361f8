#!/usr/bin/env bash
# Runs golangci-lint's standard linters on the Go files, tests too, that were added since the commit below; older files are exempt.
# Its version is pinned in scripts/lint.mod. The first run builds it, which takes a few minutes.
set -euo pipefail
cd "$(dirname "$0")/.."
base=a5c4038

git cat-file -e "$base^{commit}" 2>/dev/null || { echo "commit $base is not in this clone (if it is shallow: git fetch --unshallow)" >&2; exit 1; }
files=$(git diff --name-only --no-renames --diff-filter=A "$base" -- '*.go'; git ls-files --others --exclude-standard -- '*.go')
[ -n "$files" ] || exit 0

config=$(mktemp --suffix .yml)
trap 'rm -f "$config"' EXIT
cat >"$config" <<END
version: "2"
run: {relative-path-mode: wd, allow-serial-runners: true}
issues: {max-issues-per-linter: 0, max-same-issues: 0}
linters:
  default: standard
  exclusions:
    paths-except: ['^($(paste -sd '|' <<<"${files//./\\.}"))\$']
END
go tool -modfile=scripts/lint.mod golangci-lint run --config "$config" $(xargs dirname <<<"$files" | sort -u | sed 's|^|./|')
