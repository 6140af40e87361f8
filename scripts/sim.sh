#!/usr/bin/env bash
# make sim SEEDS=n: n seeds of the simulator in all. Half have the usual cluster, a quarter two nodes and a referee, and an eighth each
# a forced quorum, and nodes added and dropped. SEED is the first; each prints how to see a failure.
set -euo pipefail
cd "$(dirname "$0")/.."
SEEDS=${SEEDS:-20000} SEED=${SEED:-1}
export GOGC=${GOGC:-400} # it allocates much and keeps little
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
go build -o "$dir/sim" ./testcluster/sim
"$dir/sim" -seed "$SEED" -seeds $((SEEDS / 2))
"$dir/sim" -referee -seed "$SEED" -seeds $((SEEDS / 4))
"$dir/sim" -force -seed "$SEED" -seeds $((SEEDS / 8))
"$dir/sim" -members -seed "$SEED" -seeds $((SEEDS / 8))
