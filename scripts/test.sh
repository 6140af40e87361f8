#!/usr/bin/env bash
# scripts/test.sh TARGET runs the jobs of that target of make: test, test-ci, test-release, test-long, test-quick, test-race or test-matrix.
# testcluster/testqueue chooses the jobs, whose commands use the functions below. docs/contributing/testing.md explains the tiers.
# scripts/test.sh verdict sums up the last runs of test and test-ci. It fails if a job failed, a test has no tier, or a selected test did not run.
#
#   STEP="NAME..."  only these steps or jobs
#   JOBS=5          at most so many jobs at once; by default one more than twice the processors, and in test-release one on each
#   LONG=1          tests take their full size
#   BUDGET=42       the minutes of test-ci, from BEGAN (seconds since 1970; by default now)
#   AFFECTED="NAME..."  test-release resumes although files have changed, and repeats these steps or jobs, or none
#   SINCE=COMMIT    test-ci takes what has changed since that commit
set -uo pipefail
cd "$(dirname "$0")/.."
. scripts/steps.sh
. scripts/pgbin.sh
export SEEDS=${SEEDS:-400} BEGAN=${BEGAN:-$(date +%s)}

export GOFLAGS=${GOFLAGS:-$(go env GOFLAGS)}
[[ $GOFLAGS == *-trimpath* ]] || GOFLAGS+=" -trimpath" # as the Makefile does

# build compiles all that jobs have in common, which each would else do by itself.
build() {
	local -x GOGC=400
	go build -ldflags=-w -o "$MTM_BUILT/" ./cmd/... ./testcluster/{testlog,testqueue} && go tool -n test2json >/dev/null
}

formatted() {
	local bad
	bad=$(gofmt -l $(git ls-files '*.go'))
	[ -z "$bad" ] || { echo "not formatted (make fmt):"; echo "$bad"; return 1; }
}

# more_seeds runs ten times as many seeds as the step simulator, beginning after that step's seeds.
more_seeds() { SEED=$((SEED + SEEDS)) SEEDS=$((SEEDS * 10)) scripts/sim.sh; }

# benchmark COMMAND... unpacks its tools outside the clone, which PostgreSQL's user may be unable to read.
benchmark() {
	local -x MTM_TOOLS=$TEST_TMP/tools
	scripts/deps.sh bench && PATH=$PATH:$MTM_TOOLS/bin MTM_BENCH=1 "$@"
}

# short_unless_long COMMAND... runs a cluster test with -short, except at full size.
short_unless_long() { if [ -n "${LONG:-}" ]; then "$@"; else "$@" -test.short; fi; }

# on_postgres VERSION COMMAND...
on_postgres() {
	local bin
	bin=$(scripts/fetch-pg.sh "$1") && with "MTM_PG_BIN=$bin" "${@:2}"
}

# on_all_versions COMMAND... gives the nodes of a cluster this machine's PostgreSQL, and then each later one.
on_all_versions() {
	local bins
	bins=$({ pg_bin && scripts/fetch-pg.sh; } | paste -sd :) && with "MTM_PG_BINS=$bins" "$@"
}

# race_build compiles the tree for the race detector, once for all jobs. The C lexer compiles much faster without optimization.
race_build() {
	export CGO_CFLAGS=-O0
	GOGC=400 flock "$TEST_TMP/race" go build -race ./...
}

# race_units ARGUMENT... also covers PostgreSQL 18, except in make test-race, which fetches nothing.
race_units() {
	race_build || return
	if [ "$TEST_TARGET" = test-race ]; then go_test -race "$@"; else on_postgres 18 go_test -race "$@"; fi
}

race_cluster() { race_build && go build -race -ldflags=-w -o "$MTM_BUILT/mtmd-race" ./cmd/mtmd && with "MTM_MTMD=$MTM_BUILT/mtmd-race" "$@"; }
export -f formatted more_seeds benchmark short_unless_long on_postgres on_all_versions pg_bin race_build race_units race_cluster

# seed_of PATH... is a number that the last commit to those paths chooses. An unrelated commit keeps the seeds that have already passed.
seed_of() {
	local commit
	commit=$(git log -1 --format=%H -- "$@" 2>/dev/null)
	echo $((1 + 16#0${commit:0:8}))
}

# new_seeds is for a release: the generators of SQL, of faults and of simulated runs all try something new.
# A resumed run keeps its seed, so that a finding does not go away by itself.
new_seeds() {
	local kept
	kept=$dir/seed-$(git rev-parse HEAD)
	[ -n "${SEED:-}" ] || [ -z "${AFFECTED:-}" ] || SEED=$(cat "$dir"/seed-* 2>/dev/null)
	[ -n "${SEED:-}" ] || SEED=$(cat "$kept" 2>/dev/null) || SEED=$((1 + (RANDOM << 15 | RANDOM)))
	rm -f "$dir"/seed-* && echo "$SEED" >"$kept"
	export MTM_SEED=$SEED MTM_SOAK_SEED=$SEED MTM_DIFFERENTIAL_SEED=$SEED MTM_DIFFERENTIAL=5m
	echo "=== seed $SEED (SEED=$SEED repeats it)"
}

export TEST_TARGET=${1:-test}
case $TEST_TARGET in
quick | race) TEST_TARGET=test-$1 ;;
test | test-ci | test-release | test-long | test-quick | test-race | test-matrix) ;;
verdict)
	second=$(ls -dt "$logs"/test-{ci,long} 2>/dev/null | head -1)
	begin verdict
	always every-test-ran "$MTM_BUILT/testqueue" verdict "$logs/test" "${second:=$logs/test-ci}"
	summary test "${second##*/}" verdict
	exit
	;;
*) echo "usage: scripts/test.sh [test|test-ci|test-release|test-long|test-quick|test-race|test-matrix|verdict]" >&2; exit 2 ;;
esac

begin "$TEST_TARGET"
[ "$TEST_TARGET" != test-release ] || new_seeds
export SEED=${SEED:-$(seed_of internal/mtm coordinator generations testcluster/sim ':!*_test.go' ':!coordinator/journal')}
export MTM_SEED=${MTM_SEED:-$(seed_of sql/gateway sql/statement)}
use_memory
export MTM_INITDB_CACHE=$TEST_TMP/initdb
mkdir -m 1777 "$MTM_INITDB_CACHE"
if always build build; then
	case $TEST_TARGET in test-ci | test-release | test-long | test-matrix) always drivers scripts/drivers.sh ;; esac
	[ ! -d .cache/node/node_modules/pg ] || export MTM_NODE_PATH=$PWD/.cache/node/node_modules
	run_jobs
	[ "$TEST_TARGET" != test-release ] || [ -n "${STEP:-}" ] || always every-test-ran "$MTM_BUILT/testqueue" verdict "$dir"
fi
summary "$TEST_TARGET"
