#!/usr/bin/env bash
# make image: builds the image $IMAGE from the base image $BASE, with PostgreSQL $PG, for this machine's architecture.
# $ENGINE is docker or podman; $BUILD_FLAGS are further options of its build command.
set -euo pipefail
cd "$(dirname "$0")/.."
pg=${PG:-15}
engine=${ENGINE:-$(command -v docker || command -v podman)} || { echo "make image needs podman or docker" >&2; exit 1; }
# Where the official image of each version keeps its data.
case $pg in
15 | 16 | 17) volume=/var/lib/postgresql/data data=$volume ;;
18 | 19) volume=/var/lib/postgresql data=$volume/$pg/docker ;;
*) echo "PG=$pg: it must be from 15 to 19" >&2; exit 2 ;;
esac
context=$(mktemp -d)
trap 'rm -rf "$context"' EXIT

(umask 022 && ${GO:-go} build -ldflags "-s -w -X main.version=${VERSION:-devel}" -o "$context/" ./cmd/...)
cp packaging/container/Containerfile "$context"
# shellcheck disable=SC2086 # several words
$engine build ${BUILD_FLAGS:-} --file "$context/Containerfile" --tag "${IMAGE:-localhost/mtm}" ${BASE:+--build-arg "BASE=$BASE"} \
	--build-arg "PG=$pg" --build-arg "PG_VOLUME=$volume" --build-arg "PG_DATA=$data" "$context"
