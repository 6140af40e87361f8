#!/usr/bin/env bash
# scripts/test.sh [test|test-long|test-quick|test-race] runs the steps of that target of make; docs/testing.md lists them.
# scripts/test.sh verdict sums up the last runs of test and test-long, and fails if one failed or a test ran in neither.
#
#   STEP="NAME..."  only these steps
#   JOBS=5          at most so many jobs at once; by default one more than twice the processors
#   LONG=1          cluster tests take their full size
set -uo pipefail
cd "$(dirname "$0")/.."
. scripts/steps.sh
SEEDS=${SEEDS:-4000}

export GOFLAGS=${GOFLAGS:-$(go env GOFLAGS)}
[[ $GOFLAGS == *-trimpath* ]] || GOFLAGS+=" -trimpath" # as the Makefile does

# Each test of these packages is a job. The tests of package manual share what make dist has built, and so are one.
cluster_packages="testcluster testcluster/differential testcluster/recipes testcluster/scenario"

# Each of these is a job. PostgreSQL does most of their work.
slow_units="mtm/logrep mtm/sql/schema mtm/sql/gateway mtm/logrep/capture"

# These use no PostgreSQL and no clock, and their code starts no goroutine: the race detector and a second version would add nothing.
pure_units="mtm mtm/coordinator mtm/coordinator/locks mtm/generations mtm/sql/statement mtm/sql/gateway/internal/plan mtm/sql/gateway/internal/session"

# This tests the simulator, not the product. It takes the processor time that test-long leaves unused.
planted='^TestPlantedFaultsAreCaught$'

# other_units prints the packages with tests that none of the lists above has, apart from the simulator and the manual.
other_units() {
	go list -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' ./... |
		grep -vxF "$(printf '%s\n' $slow_units $pure_units; printf 'mtm/%s\n' $cluster_packages testcluster/{manual,sim})"
}

# build compiles all that jobs have in common, which each would else do by itself.
build() {
	local -x GOGC=400
	go build -ldflags=-w -o "$MTM_BUILT/" ./cmd/... ./testcluster/{testlog,testqueue} &&
		go test -c -vet=off -ldflags=-w -o "$MTM_BUILT/" $(printf './%s ' $cluster_packages) && go tool -n test2json >/dev/null
}

formatted() {
	local bad
	bad=$(gofmt -l $(git ls-files '*.go'))
	[ -z "$bad" ] || { echo "not formatted (make fmt):"; echo "$bad"; return 1; }
}

# The tools are not unpacked into the clone, which PostgreSQL's user may be unable to read.
benchmark() { MTM_TOOLS=$1 scripts/deps.sh bench && PATH=$PATH:$1/bin MTM_BENCH=1 go_test -timeout 60m -run "$2" ./testcluster/bench; }

one_cluster=(-timeout 10m -run '^TestCoreAllDaemonsKilledDuringInserts$' ./testcluster)

race_cluster() { go build -race -ldflags=-w -o "$MTM_BUILT/mtmd-race" ./cmd/mtmd && MTM_MTMD=$MTM_BUILT/mtmd-race go_test -race "$@"; }
export -f formatted benchmark race_cluster

provide_drivers() {
	always drivers scripts/drivers.sh
	find_node_driver
}

find_node_driver() {
	[ ! -d .cache/node/node_modules/pg ] || export MTM_NODE_PATH=$PWD/.cache/node/node_modules
}

# tests_of usual|long DIRECTORY prints the name and the class of each test, which it takes from the test's own lines.
tests_of() {
	awk -v wanted="$1" '
		/^func (Test|Fuzz)[A-Za-z0-9_]*\([a-z]+ \*testing\.[TF]\)/ { name = $2; sub(/\(.*/, "", name); size = "usual"; class = "alone" }
		/^\t(testcluster\.)?Long\(t\)/ { size = "long" }
		/^\tt\.Parallel\(\)/ { class = "shared" }
		/^}|^func .*}$/ { if (name != "" && size == wanted) print name, class; name = "" }' "$2"/*_test.go
}

# pattern_of usual|long DIRECTORY matches those tests.
pattern_of() { tests_of "$@" | awk '{ print "^" $1 "$" }' | paste -sd '|'; }

# cluster_jobs STEP usual|long DIRECTORY ARGUMENT...
cluster_jobs() {
	local name class
	while read -r name class; do
		job "$1" "$class" "$name" built_test "$3" -test.run "^$name\$" -test.parallel 2 "${@:4}"
	done < <(tests_of "$2" "$3")
}

# unit_jobs STEP COMMAND... gives packages to the command.
unit_jobs() {
	local step=$1 package
	shift
	for package in $slow_units; do job "$step" shared "${package#mtm/}" "$@" -timeout 30m "$package"; done
	job "$step" shared others favored "$@" -timeout 30m -p 2 -skip "$(pattern_of long testcluster/bench)" $others
}

# race_jobs [COMMAND...]
race_jobs() {
	[ -n "${STEP:-}" ] || always race-build env GOGC=400 go build -race ./...
	others=$(grep -v ^mtm/testcluster <<<"$others") unit_jobs race-units "$@" go_test -race
	job race-cluster shared race-cluster race_cluster "${one_cluster[@]}"
}

test_quick() {
	find_node_driver
	background format formatted
	background vet go vet ./...
	background simulator env SEEDS=400 scripts/sim.sh
	background pure-units go_test -short $pure_units
	unit_jobs units go_test -short
	job one-cluster shared one-cluster go_test "${one_cluster[@]}"
}

test_race() {
	find_node_driver
	race_jobs
}

test_usual() {
	local package size=(-test.short)
	[ -z "${LONG:-}" ] || size=()
	provide_drivers
	background format formatted
	background vet env GOGC=400 go vet ./...
	background lint env GOGC=200 scripts/lint.sh
	background simulator env SEEDS="$SEEDS" scripts/sim.sh
	background simulator-tests with GOGC=400 go_test -timeout 80m -skip "$planted" ./testcluster/sim
	background pure-units with GOGC=400 go_test -timeout 80m $pure_units
	unit_jobs units go_test
	job clusters shared manual go_test "${size[@]}" -timeout 60m -run "$(pattern_of usual testcluster/manual)" ./testcluster/manual
	for package in $cluster_packages; do cluster_jobs clusters usual "$package" "${size[@]}"; done
}

# What is repeated on the newest PostgreSQL, whose catalogs and WAL differ from those of the oldest.
clusters_on_18="testcluster:TestCoreSQL $(printf 'testcluster/scenario:%s ' TestLargeObjects TestRolesThatDrift TestReplayedDDL TestCatalogAudit \
	TestReferenceTable 'TestSQLAsOnOneServer$/^scripts.*')"

test_long() {
	local package test on_18
	provide_drivers
	always fetch-18 scripts/fetch-pg.sh 18
	on_18=(with "MTM_PG_BIN=$(tail -1 "$dir/fetch-18/fetch-18.log")")
	background apidiff scripts/apidiff.sh
	background planted-bugs with GOGC=400 go_test -timeout 80m -run "$planted" ./testcluster/sim
	job packages shared manual go_test -parallel 2 -timeout 60m -run "$(pattern_of long testcluster/manual)" ./testcluster/manual
	job benchmark shared benchmark benchmark "$tmp/tools" "$(pattern_of long testcluster/bench)"
	race_jobs "${on_18[@]}"
	for package in $cluster_packages; do cluster_jobs "${package##*/}" long "$package"; done
	for test in $clusters_on_18; do
		package=${test%:*} test=${test#*:}
		job clusters-on-18 shared "${test%%\$*}" "${on_18[@]}" built_test "$package" -test.short -test.run "^$test\$"
	done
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
	always every-test-ran "$MTM_BUILT/testlog" complete "${files[@]}"
	summary test test-long verdict
	exit
	;;
*) echo "usage: scripts/test.sh [test|test-long|test-quick|test-race|verdict]" >&2; exit 2 ;;
esac

begin "$target"
use_memory
export MTM_INITDB_CACHE=$tmp/initdb
mkdir -m 1777 "$MTM_INITDB_CACHE"
if always build build; then
	others=$(other_units)
	$steps
	run_jobs
fi
summary "$target"
