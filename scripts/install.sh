#!/usr/bin/env bash
# make install: copies the programs of $BIN, with units, man pages, completions and documentation, to $DESTDIR$PREFIX.
# The argument "node" or "referee" leaves out what only the other needs. It creates no user and starts nothing: mtmctl setup does.
set -euo pipefail
cd "$(dirname "$0")/.."
umask 022
role=${1:-all}
bin=${BIN:-bin}
prefix=${PREFIX-/usr/local}
prefix=${prefix%/}
case $prefix in '' | /*) ;; *) prefix=$PWD/$prefix ;; esac
to=${DESTDIR:-}$prefix

# put FILE writes standard input to a file below the prefix.
put() { install -D -m 644 /dev/stdin "$to/$1"; }

# A unit names mtmd where it is installed. In ExecStart, a space ends a word and % starts a specifier.
unit() {
	local text program=${prefix//%/%%}/bin/mtmd
	[[ $program != *' '* ]] || program=\"$program\"
	text=$(<"packaging/$1")
	put "lib/systemd/system/$1" <<<"${text//\/usr\/bin\/mtmd/"$program"}"
}

mtmd_manual() {
	sed '/^@HELP@$/,$d' packaging/mtmd.8
	"$bin/mtmd" --help | sed -e 's/\\/\\e/g' -e 's/-/\\-/g' -e 's/^/\\\&/'
	sed '1,/^@HELP@$/d' packaging/mtmd.8
}

install -D -m 755 -t "$to/bin" "$bin/mtmd" "$bin/mtmctl"
put lib/sysusers.d/mtm.conf <packaging/mtm.sysusers
put share/doc/mtm/copyright <LICENSE
install -D -m 644 -t "$to/share/doc/mtm" ./*.md
mkdir -p "$to/share/man/man1"
"$bin/mtmctl" man "$to/share/man/man1"
mtmd_manual | put share/man/man8/mtmd.8
for program in mtmctl mtmd; do
	"$bin/$program" completion bash | put "share/bash-completion/completions/$program"
	"$bin/$program" completion zsh | put "share/zsh/site-functions/_$program"
	"$bin/$program" completion fish | put "share/fish/vendor_completions.d/$program.fish"
done
find docs -type f | while read -r file; do put "share/doc/mtm/$file" <"$file"; done

if [ "$role" != referee ]; then
	unit mtmd.service
	put share/mtm/mtmd.toml <packaging/mtmd.toml
	find packaging -type f -path 'packaging/monitoring/*' ! -name '*.go' ! -name '*_test.*' | while read -r file; do put "share/mtm/${file#packaging/}" <"$file"; done
fi
if [ "$role" != node ]; then
	unit mtm-referee.service
	put share/mtm/mtm-referee.toml <packaging/mtm-referee.toml
fi
