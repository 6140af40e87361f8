#!/usr/bin/env bash
# scripts/test.sh [test|test-long|test-quick|test-race] runs the steps of that target of make; docs/testing.md lists them.
# scripts/test.sh verdict sums up the last runs of test and test-long, and fails if one failed or a test ran in neither.
#
#   STEP="NAME..."  only these steps
#   JOBS=3          so many cluster tests that call t.Parallel run at once
#   LONG=1          cluster tests take their full size
set -uo pipefail
cd "$(dirname "$0")/.."
. scripts/steps.sh
SEEDS=${SEEDS:-4000}
JOBS=${JOBS:-3}

# Without paths in its output, Go compiles a package once for all clones, and for the copies that apidiff and the tests of packages make.
export GOFLAGS="${GOFLAGS:-$(go env GOFLAGS)} -trimpath"

build() { go build -o bin/ ./cmd/... && go build -o "$testlog" ./testcluster/testlog; }

formatted() {
	local bad
	bad=$(gofmt -l $(git ls-files '*.go'))
	[ -z "$bad" ] || { echo "not formatted (make fmt):"; echo "$bad"; return 1; }
}

provide_drivers() {
	always drivers scripts/drivers.sh
	find_node_driver
}

find_node_driver() {
	[ ! -d .cache/node/node_modules/pg ] || export MTM_NODE_PATH=$PWD/.cache/node/node_modules
}

# These start first, so that none of them runs alone at the end.
slow_units="mtm/logrep mtm/sql/schema mtm/sql/gateway mtm/logrep/capture"

# These use no PostgreSQL and no clock, and their code starts no goroutine: the race detector and a second version would add nothing.
pure_units="mtm mtm/coordinator mtm/coordinator/locks mtm/generations mtm/sql/statement mtm/sql/gateway/internal/plan mtm/sql/gateway/internal/session"

# impure PATTERN... lists the other packages.
impure() { go list "$@" | grep -vxF "${pure_units// /$'\n'}"; }

one_cluster=(-count=1 -timeout 10m -run '^TestCoreAllDaemonsKilledDuringInserts$' ./testcluster)

race_cluster() {
	go build -race -o .cache/bin/mtmd-race ./cmd/mtmd && MTM_MTMD=$PWD/.cache/bin/mtmd-race go_test -race "${one_cluster[@]}"
}

# cluster_tests ARGUMENT... runs one package at a time, so that a test without t.Parallel has the machine to itself.
cluster_tests() { go_test -count=1 -p 1 -parallel "$JOBS" -timeout 60m "$@"; }

# long_tests prints the directory and the name of each test that calls testcluster.Long.
long_tests() {
	find testcluster -name '*_test.go' -exec awk '
		/^func / { name = $2; sub(/\(.*/, "", name) }
		/^\t(testcluster\.)?Long\(t\)/ && name ~ /^Test/ { dir = FILENAME; sub(/\/[^\/]*$/, "", dir); print dir, name }' {} + | sort
}

# long_pattern [DIRECTORY] matches the long tests of one package, or of all.
long_pattern() { long_tests | awk -v dir="${1:-}" 'dir == "" || $1 == dir { print "^" $2 "$" }' | paste -sd '|'; }

usual_clusters() {
	local size=(-short)
	[ -z "${LONG:-}" ] || size=()
	cluster_tests "${size[@]}" -skip "$(long_pattern)" $(grep -vxF -e mtm/testcluster/sim <<<"$clusters")
}

# long_clusters DIRECTORY
long_clusters() { cluster_tests -run "$(long_pattern "$1")" "./$1"; }

# Two of the recipes' tests fill the machine, and a third only prolongs them. Those of package manual mostly wait, so they run beside.
long_recipes() {
	go_test -count=1 -p 2 -parallel $(((2 * JOBS + 2) / 3)) -timeout 60m -run "$(long_pattern)" ./testcluster/manual ./testcluster/recipes
}

# The tools are not unpacked into the clone, which PostgreSQL's user may be unable to read.
benchmark() {
	MTM_TOOLS=$tmp/tools scripts/deps.sh bench && PATH=$PATH:$tmp/tools/bin MTM_BENCH=1 long_clusters testcluster/bench
}

# manual_inputs makes ahead what takes the tests of package manual long. They make it themselves if it is missing, and say what is wrong.
manual_inputs() {
	scripts/base-image.sh
	scripts/build-for.sh arm64 ./cmd/...
	true
}
export -f manual_inputs

# on_18 COMMAND... repeats tests on the newest PostgreSQL, whose catalogs and WAL differ from those of the oldest.
on_18() {
	local bin
	bin=$(scripts/fetch-pg.sh 18) && MTM_PG_BIN=$bin "$@"
}

sql_on_clusters='^TestLargeObjects$|^TestRolesThatDrift$|^TestCoreSQL$|^TestReplayedDDL$|^TestCatalogAudit$|^TestReferenceTable$|^TestSQLAsOnOneServer$/^scripts'

test_quick() {
	find_node_driver
	step format formatted
	step vet go vet ./...
	step units go_test -short -p 6 -timeout 10m $units $pure_units ./cmd/mtmd/... # most of their time is waiting
	step simulator env SEEDS=400 scripts/sim.sh
	step one-cluster go_test "${one_cluster[@]}"
}

test_race() {
	find_node_driver
	step race-units go_test -race -count=1 -p 4 -timeout 20m $units ./cmd/mtmd/...
	step race-mtmctl go_test -race -count=1 -p 2 -timeout 15m ./cmd/mtmctl/...
	step race-cluster race_cluster
}

test_usual() {
	provide_drivers
	step format formatted
	step vet go vet ./...
	background race-build go build -race ./...
	background lint scripts/lint.sh
	background simulator env SEEDS="$SEEDS" scripts/sim.sh
	background simulator-tests go_test -count=1 -timeout 80m ./testcluster/sim/...
	background pure-units go_test -count=1 -timeout 80m $pure_units
	step clusters usual_clusters
	collect race-build
	test_race
}

test_long() {
	local package
	provide_drivers
	step fetch-18 scripts/fetch-pg.sh 18
	background apidiff scripts/apidiff.sh
	background manual-inputs manual_inputs
	for package in $(long_tests | cut -d ' ' -f 1 | uniq | grep -vxE 'testcluster/(bench|manual|recipes)'); do
		step "${package##*/}" long_clusters "$package"
	done
	step sql-on-18 on_18 go_test -count=1 -p 4 -timeout 20m $slow_units $(impure ./sql/... ./logrep/...)
	step clusters-on-18 on_18 cluster_tests -short -run "$sql_on_clusters" ./testcluster ./testcluster/scenario
	step benchmark benchmark
	collect manual-inputs
	step recipes long_recipes
}

target=${1:-test}
case $target in
test) steps=test_usual ;;
test-long) steps=test_long ;;
test-quick | quick) steps=test_quick ;;
test-race | race) steps=test_race ;;
verdict)
	mapfile -t files < <(events_of test test-long)
	begin verdict
	always every-test-ran "$testlog" complete "${files[@]}"
	summary test test-long verdict
	exit
	;;
*) echo "usage: scripts/test.sh [test|test-long|test-quick|test-race|verdict]" >&2; exit 2 ;;
esac

begin "$target"
export MTM_INITDB_CACHE=$tmp/initdb
mkdir -m 1777 "$MTM_INITDB_CACHE"
if always build build; then
	clusters=$(go list ./testcluster/...)
	units="$slow_units $(impure ./... | grep -v -e ^mtm/testcluster -e ^mtm/cmd/mtmd -e ^mtm/cmd/mtmctl)"
	$steps
	finish
fi
summary "$target"
