#!/usr/bin/env bash
# make install: copies the programs of $BIN, with units, man pages, completions and documentation, to $DESTDIR$PREFIX.
# The argument "node" or "referee" leaves out what only the other needs. It creates no user and starts nothing: mtmctl setup does.
set -euo pipefail
cd "$(dirname "$0")/.."
umask 022
role=${1:-all}
bin=${BIN:-bin}
host_bin=${HOST_BIN:-$bin} # the same programs for this machine, which print the completions and man pages
prefix=${PREFIX-/usr/local}
prefix=${prefix%/}
case $prefix in '' | /*) ;; *) prefix=$PWD/$prefix ;; esac
to=${DESTDIR:-}$prefix

# put FILE writes standard input to a file below the prefix.
put() { install -D -m 644 /dev/stdin "$to/$1"; }

program() {
	install -D -m 755 -t "$to/bin" "$bin/$1"
	"$host_bin/$1" completion bash | put "share/bash-completion/completions/$1"
	"$host_bin/$1" completion zsh | put "share/zsh/site-functions/_$1"
	"$host_bin/$1" completion fish | put "share/fish/vendor_completions.d/$1.fish"
}

# daemon NAME installs a program with its unit, sample configuration and man page.
daemon() {
	local text path=${prefix//%/%%}/bin/$1 # in ExecStart, % starts a specifier and a space ends a word
	[[ $path != *' '* ]] || path=\"$path\"
	program "$1"
	text=$(<"packaging/$1.service")
	put "lib/systemd/system/$1.service" <<<"${text//"/usr/bin/$1"/"$path"}"
	put "share/mtm/$1.toml" <"packaging/$1.toml"
	{
		sed -e '/^@HELP@$/,$d' -e "s/@NAME@/$1/" packaging/mtmd.8
		"$host_bin/$1" --help | sed -e 's/\\/\\e/g' -e 's/-/\\-/g' -e 's/^/\\\&/'
		sed '1,/^@HELP@$/d' packaging/mtmd.8
	} | put "share/man/man8/$1.8"
}

program mtmctl
put lib/sysusers.d/mtm.conf <packaging/mtm.sysusers
put share/doc/mtm/copyright <LICENSE
install -D -m 644 -t "$to/share/doc/mtm" ./*.md
mkdir -p "$to/share/man/man1"
"$host_bin/mtmctl" man "$to/share/man/man1"
find -L docs -type f | while read -r file; do put "share/doc/mtm/$file" <"$file"; done

if [ "$role" != referee ]; then
	daemon mtmd
	find -L packaging -type f -path 'packaging/monitoring/*' ! -name '*.go' ! -name '*_test.*' | while read -r file; do put "share/mtm/${file#packaging/}" <"$file"; done
fi
[ "$role" = node ] || daemon mtm-referee
