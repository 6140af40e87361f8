#!/usr/bin/env bash
# make test: vet, lint, unit tests, the simulator, tests on real clusters; in that order, each told as it goes.
set -uo pipefail
cd "$(dirname "$0")/.."
SEEDS=${SEEDS:-20000}
start=$SECONDS
failed=()
log=$(mktemp)
trap 'rm -f "$log"' EXIT

step() {
	local name=$1 from=$SECONDS
	shift
	echo "=== $name"
	if "$@" 2>&1 | tee -a "$log"; then
		echo "--- $name: ok ($((SECONDS - from)) s)"
	else
		echo "--- $name: FAILED ($((SECONDS - from)) s)"
		failed+=("$name")
	fi
}

formatted() {
	local bad
	bad=$(gofmt -l $(git ls-files '*.go'))
	[ -z "$bad" ] || { echo "not formatted (make fmt):"; echo "$bad"; return 1; }
}

# Packages that start whole clusters run one at a time, so that none starves another of processor and disk.
clusters=$(go list ./testcluster/... ./cmd/... | grep -v /testcluster/sim)
others=$(go list ./... | grep -vxF "$clusters")

step "build" go build -o bin/ ./cmd/...
[ ${#failed[@]} -eq 0 ] || exit 1
step "format" formatted
step "vet" go vet ./...
step "lint" scripts/lint.sh
step "drivers of other languages" scripts/drivers.sh
export MTM_NODE_PATH=$PWD/.cache/node/node_modules
[ -d "$MTM_NODE_PATH/pg" ] || unset MTM_NODE_PATH
step "unit tests" go test -count=1 -timeout 10m $others
step "simulator, $SEEDS seeds" env SEEDS="$SEEDS" scripts/sim.sh
step "real clusters" go test -count=1 -p 1 -timeout 60m $clusters

if [ ${#failed[@]} -gt 0 ]; then
	echo "=== what failed first" # CI keeps only the end of the output
	grep -m 1 -A 16 -E '^ *--- FAIL|^panic:' "$log" | cut -c 1-160
	grep -E '^ *--- FAIL' "$log" | head -n 6
	echo "FAILED after $((SECONDS - start)) s: ${failed[*]}"
	exit 1
fi
echo "all tests passed in $((SECONDS - start)) s"
