#!/usr/bin/env bash
# make fuzz: every target for MINUTES, JOBS at a time. It begins with the inputs that earlier runs found interesting, fuzz.tar.gz, and adds what
# it finds: commit that, and what a failure leaves in testdata/fuzz. TARGETS is a pattern of their names.
set -euo pipefail
cd "$(dirname "$0")/.."
corpus=$PWD/scripts/fuzz.tar.gz
cache=$(go env GOCACHE)/fuzz/mtm
MINUTES=${MINUTES:-10} JOBS=${JOBS:-1} TARGETS=${TARGETS:-.}
mkdir -p "$cache"
[ ! -f "$corpus" ] || tar -xzf "$corpus" -C "$cache"

fuzz() { # package target
	local log
	log=$(mktemp)
	local ok=0
	go test "$1" -run xxx -fuzz "^$2\$" -fuzztime "${MINUTES}m" -parallel 1 >"$log" 2>&1 || ok=1
	echo "$1 $2: $(grep 'execs:' "$log" | tail -1)"
	[ $ok = 0 ] || cat "$log"
	rm "$log"
	return $ok
}
export -f fuzz
export MINUTES
failed=0
git grep -n '^func Fuzz' -- '*_test.go' | sed -E 's|^(.*)/[^/]*:[0-9]+:func (Fuzz[A-Za-z]*).*|./\1 \2|; s|^[^./][^/]*:[0-9]+:func (Fuzz[A-Za-z]*).*|. \1|' |
	grep -E "$TARGETS" | xargs -P "$JOBS" -L 1 bash -c 'fuzz "$0" "$1"' || failed=1
tar -czf "$corpus" --sort=name --owner=0 --group=0 --mtime=2000-01-01 -C "$cache" .
exit $failed
