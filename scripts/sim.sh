#!/usr/bin/env bash
# make sim SEEDS=n: n seeds of the simulator in all. Three eighths with elections and recovery, a quarter with two nodes and a referee,
# an eighth each with a forced quorum, nodes added and dropped, and fixed members. SEED is the first; each prints how to see a failure.
set -euo pipefail
cd "$(dirname "$0")/.."
SEEDS=${SEEDS:-20000} SEED=${SEED:-1}
export GOGC=${GOGC:-400} # it allocates much and keeps little
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
go build -o "$dir/sim" ./testcluster/sim
"$dir/sim" -seed "$SEED" -seeds $((SEEDS / 8))
"$dir/sim" -referee -seed "$SEED" -seeds $((SEEDS / 4))
"$dir/sim" -elections -seed "$SEED" -seeds $((SEEDS * 3 / 8))
"$dir/sim" -force -seed "$SEED" -seeds $((SEEDS / 8))
"$dir/sim" -members -seed "$SEED" -seeds $((SEEDS / 8))
