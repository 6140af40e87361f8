#!/usr/bin/env bash
# Installs the later versions of PostgreSQL for tests, and prints the directory of programs of each: scripts/fetch-pg.sh [version...]
# They come from conda-forge, or from Debian's suite experimental while that has none. The machine's own packages stay as they are.
set -euo pipefail
cd "$(dirname "$0")/.."

from_conda="16 17 18" from_debian="19"

# As root, PostgreSQL runs as the user postgres, who must be able to enter the directory.
cache=${MTM_PG_CACHE:-$PWD/.cache/pg}
mkdir -p "$cache"
if [ "$(id -u)" = 0 ] && ! setpriv --reuid=postgres --regid=postgres --clear-groups sh -c "cd '$cache'" 2>/dev/null; then
	cache=/var/tmp/mtm-pg
	mkdir -p "$cache"
fi

exec 9<"$cache" && flock 9 # tests that overlap may ask at the same time

# conda VERSION DIRECTORY
conda() {
	command -v micromamba >/dev/null || {
		echo "fetch-pg: micromamba is missing: https://mamba.readthedocs.io/en/latest/installation/micromamba-installation.html" >&2
		exit 1
	}
	micromamba create --quiet --yes --no-rc --prefix "$2" --override-channels --channel conda-forge "postgresql=$1"
}

# debian VERSION DIRECTORY unpacks the packages with the libraries that they need, the C library too, and points the programs at those.
debian() {
	local root=$2 state=$2/apt mirror suite deb libs file
	# shellcheck disable=SC2016 # apt expands it
	mirror=$(apt-get indextargets --no-release-info --format '$(REPO_URI)' | grep -m1 '/debian/$')
	mkdir -p "$state"/{lists/partial,parts,debs}
	touch "$state/status"
	for suite in experimental sid; do
		echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg target=Packages] $mirror $suite main"
	done >"$state/sources.list"
	local apt=(-o "Dir::Etc::SourceList=$state/sources.list" -o "Dir::Etc::SourceParts=$state/parts" -o "Dir::State::Lists=$state/lists"
		-o "Dir::State::Status=$state/status" -o "Dir::Cache=$state" -o "APT::Sandbox::User=$(id -un)")
	apt-get -qq "${apt[@]}" update
	# The suites are often not installable as a whole, so this follows only the dependencies on libraries, and ignores their versions.
	local needed=("postgresql-$1" "postgresql-client-$1" patchelf) count=0
	while [ "$count" != ${#needed[@]} ]; do
		count=${#needed[@]}
		mapfile -t needed < <({
			printf '%s\n' "${needed[@]}"
			apt-cache "${apt[@]}" depends --important "${needed[@]}" | awk '$1 == "Depends:" && $2 ~ /^z?lib/ { print $2 }'
		} | sort -u)
	done
	(cd "$state/debs" && apt-get -qq "${apt[@]}" download "${needed[@]/#libpq5/libpq5/experimental}" "postgresql-server-dev-$1")
	for deb in "$state"/debs/*.deb; do dpkg-deb -x "$deb" "$root"; done
	rm -r "$state"
	libs=$root/usr/lib/$(uname -m)-linux-gnu
	local loader=("$libs"/ld-linux*)
	local patch=("${loader[0]}" --library-path "$libs" "$root/usr/bin/patchelf")
	for file in "$root/usr/lib/postgresql/$1"/{bin/*,lib/pgxs/src/test/regress/pg_regress}; do
		# Unlike a RUNPATH, an RPATH also holds for the libraries and modules that the program loads.
		if "${patch[@]}" --print-interpreter "$file" >/dev/null 2>&1; then
			"${patch[@]}" --set-interpreter "${loader[0]}" --force-rpath --set-rpath "$libs" "$file"
		fi
	done
}

# shellcheck disable=SC2086 # one word per version
[ $# -gt 0 ] || set -- $from_conda $from_debian
for version in "$@"; do
	if [[ " $from_conda " = *" $version "* ]]; then
		source=conda bin=bin
	elif [[ " $from_debian " = *" $version "* ]]; then
		source=debian bin=usr/lib/postgresql/$version/bin
	else
		echo "fetch-pg: no version $version (there are: $from_conda $from_debian)" >&2
		exit 2
	fi
	dir=$cache/$source-$version
	if ! "$dir/$bin/postgres" --version >/dev/null 2>&1; then
		echo "installing PostgreSQL $version into $dir" >&2
		rm -rf "$dir"
		"$source" "$version" "$dir" >&2
		"$dir/$bin/postgres" --version >&2
	fi
	echo "$dir/$bin"
done
