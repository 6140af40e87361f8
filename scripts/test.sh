#!/usr/bin/env bash
# make test: vet, all tests on real clusters with the linter and the simulator beside them, then all that make test-race runs.
# LONG=1 runs the volume tests on real clusters at their full size.
# make test-quick (argument "quick"): vet, unit tests, some simulator seeds, one real cluster.
# make test-race (argument "race"): unit tests and one real cluster with -race.
set -uo pipefail
cd "$(dirname "$0")/.."
SEEDS=${SEEDS:-4000}
start=$SECONDS
failed=()
tmp=$(mktemp -d)
log=$tmp/log
export MTM_INITDB_CACHE=$tmp/initdb
chmod 711 "$tmp" && mkdir -m 1777 "$MTM_INITDB_CACHE"
trap 'for pid in "${pids[@]}"; do kill -- "-$pid" 2>/dev/null; done; rm -rf "$tmp"' EXIT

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
clusters=$(go list ./testcluster/... | grep -v /testcluster/sim)
units=$(go list ./... | grep -vxF "$clusters" | grep -v -e /testcluster/sim -e ^mtm/cmd/)
one_cluster=(-count=1 -timeout 10m -run '^TestCoreAllDaemonsKilledDuringInserts$' ./testcluster)

race_cluster() {
	go build -race -o .cache/bin/mtmd-race ./cmd/mtmd && MTM_MTMD=$PWD/.cache/bin/mtmd-race go test -race "${one_cluster[@]}"
}

# background NAME COMMAND... runs a command that has no time limits, on processor time that nothing else wants. collect NAME waits for it.
declare -A pids
background() {
	local name=$1 idle=(nice -n 19)
	shift
	if chrt --idle 0 true 2>/dev/null; then idle=(chrt --idle 0); fi
	# A session of its own, which the EXIT trap ends. Linux shares the processor among sessions first, and each PostgreSQL process has one.
	setsid sh -c '{ echo 19 >/proc/self/autogroup; } 2>/dev/null; exec "$@"' sh "${idle[@]}" "$@" >"$tmp/$name" 2>&1 </dev/null &
	pids[$name]=$!
}

collect() {
	local code=0
	wait "${pids[$1]}" || code=$?
	unset "pids[$1]"
	step "$1" replay "$1" $code
}

replay() {
	cat "$tmp/$1"
	return "$2"
}

find_node_driver() {
	[ ! -d .cache/node/node_modules/pg ] || export MTM_NODE_PATH=$PWD/.cache/node/node_modules
}

quick() {
	find_node_driver
	step "unit tests" go test -short -p 6 -timeout 10m $units ./cmd/mtmd/... # most of their time is waiting
	step "simulator, 400 seeds" env SEEDS=400 scripts/sim.sh
	step "one real cluster" go test "${one_cluster[@]}"
}

race() {
	find_node_driver
	step "unit tests, -race" go test -race -count=1 -p 3 -timeout 15m $units ./cmd/mtmd/...
	step "mtmctl, -race" go test -race -count=1 -p 1 -timeout 15m ./cmd/mtmctl/...
	step "one real cluster, -race" race_cluster
}

full() {
	step "drivers of other languages" scripts/drivers.sh
	background "build with -race" go build -race ./...
	background "lint" scripts/lint.sh
	background "simulator, $SEEDS seeds" env SEEDS="$SEEDS" scripts/sim.sh
	background "tests of the simulator" go test -count=1 -timeout 60m ./testcluster/sim/...
	step "real clusters" go test -count=1 -p 1 -timeout 60m $([ -n "${LONG:-}" ] || echo -short) $clusters
	collect "build with -race"
	race
	for name in "${!pids[@]}"; do collect "$name"; done
}

step "build" go build -o bin/ ./cmd/...
step "format" formatted
step "vet" go vet ./...
[ ${#failed[@]} -eq 0 ] || exit 1
case ${1:-} in quick) quick ;; race) race ;; *) full ;; esac

if [ ${#failed[@]} -gt 0 ]; then
	echo "=== what failed first" # CI keeps only the end of the output
	grep -m 1 -A 16 -E '^ *--- FAIL|^panic:' "$log" | cut -c 1-160
	grep -E '^ *--- FAIL' "$log" | head -n 6
	echo "FAILED after $((SECONDS - start)) s: ${failed[*]}"
	exit 1
fi
echo "all tests passed in $((SECONDS - start)) s"
