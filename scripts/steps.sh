# Sourced by scripts/test.sh: queues jobs, keeps their output and times in .cache/test/TARGET, and sums them up.
# A step is a name for some jobs. One that fails stops no other. STEP="NAME..." in the environment leaves out all other steps.
logs=$PWD/.cache/test
user_cache=${XDG_CACHE_HOME:-$HOME/.cache}/mtm
export MTM_BUILT=$PWD/.cache/bin
known=()
memory= # removed at the end, so it must not come from the environment

# begin TARGET forgets the target's earlier run, and makes $tmp, which PostgreSQL's user may enter.
begin() {
	dir=$logs/$1
	rm -rf "$dir" && mkdir -p "$dir" && tmp=$(mktemp -d) && chmod 711 "$tmp" || exit 1
	trap 'rm -rf "$tmp" "$memory"' EXIT
	: >"$tmp/jobs"
}

# use_memory gives the tests a directory in memory that goes with this script, also if they are killed. Full sizes and kept clusters need a disk.
use_memory() {
	if [ -n "${MTM_MEMORY_DIR:-}" ]; then
		return
	elif [ -z "${LONG:-}${MTM_KEEP:-}" ] && [ "$(df --output=avail -B 1G /dev/shm 2>/dev/null | tail -1)" -gt 4 ] 2>/dev/null; then
		memory=$(mktemp -d -p /dev/shm) && chmod 711 "$memory" && export MTM_MEMORY_DIR=$memory
	else
		export MTM_MEMORY_DIR=${TMPDIR:-/tmp}
	fi
}

# always NAME COMMAND... is a step that the others need. It runs at once.
always() {
	local name=$1 code verdict=ok wall user system TIMEFORMAT='%0R %0U %0S'
	shift
	known+=("$name")
	echo "=== $name"
	mkdir -p "$dir/$name"
	{ time "$@" 2>&1 | tee "$dir/$name/$name.log"; } 2>"$tmp/time"
	code=$?
	[ $code = 0 ] || verdict=FAILED
	read -r wall user system <"$tmp/time"
	echo "$name $verdict $wall $((user + system))" >>"$dir/steps"
	return $code
}

# job STEP CLASS NAME COMMAND... queues a command; testcluster/testqueue explains the classes. A function in it must be exported.
job() {
	local step=$1 class=$2 name=$3
	shift 3
	known+=("$step")
	[ -z "${STEP:-}" ] || [[ " $STEP " == *" $step "* ]] || return 0
	[ "$class" != shared ] || set -- with MTM_NICE=-10 "$@" # other jobs must not starve the heartbeats of its daemons
	printf '%s\t%s\t%s\t%s\n' "$step" "$class" "$name" "$(printf '%q ' "$@")" >>"$tmp/jobs"
}

# background STEP COMMAND... queues a step that has no time limits, for processor time that nothing else wants.
background() { job "$1" background "$1" idly "${@:2}"; }

# Linux shares the processor among sessions first, and each job and each PostgreSQL process has one.
idly() {
	{ echo 19 >/proc/self/autogroup; renice -n 19 -p $$; chrt --idle -p 0 $$; } >/dev/null 2>&1
	"$@"
}

# favored COMMAND... gives a job that works in its own session the share of three, since a cluster beside it has dozens. Only root can.
favored() {
	{ echo -5 >/proc/self/autogroup; } 2>/dev/null
	"$@"
}

# with NAME=VALUE COMMAND... is env for a function.
with() { export "${1?}" && "${@:2}"; }

# reported keeps the output of go test -json, and prints what failed.
reported() { tee "$events" | "$MTM_BUILT/testlog" print; }

# go_test ARGUMENT... is go test within a job. Vet is a step of its own, and a program links faster without data for debuggers.
# Compiler and linker collect less garbage; the tests keep the caller's GOGC.
go_test() { GOGC=400 go test -exec "env -u GOGC ${GOGC:+GOGC=$GOGC}" -json -count=1 -vet=off -ldflags=-w "$@" | reported; }

# built_test DIRECTORY ARGUMENT... runs the tests that the step build has compiled.
built_test() {
	cd "$1" && go tool test2json -p "mtm/$1" "$MTM_BUILT/${1##*/}.test" -test.v=test2json -test.paniconexit0 -test.timeout=60m "${@:2}" | reported
}
export -f idly favored with reported go_test built_test

# run_jobs runs what is queued, and refuses a STEP that names none.
run_jobs() {
	local name
	for name in ${STEP:-}; do
		[[ " ${known[*]} " == *" $name "* ]] ||
			always "$name" sh -c 'echo "no such step; there are: $*"; exit 2' sh $(printf '%s\n' "${known[@]}" | sort -u)
	done
	echo "=== $(wc -l <"$tmp/jobs") jobs"
	"$MTM_BUILT/testqueue" -dir "$dir" -times "$user_cache/test-times.json" ${JOBS:+-jobs "$JOBS"} <"$tmp/jobs" ||
		grep -qs FAILED "$dir/steps" || echo "queue FAILED 0 0" >>"$dir/steps"
}

# events_of TARGET... prints the files that the jobs wrote.
events_of() {
	local target
	for target; do compgen -G "$logs/$target/*/*.json"; done
}

# what_failed TARGET STEP
what_failed() {
	local name file
	for name in $(awk -v step="$2/" 'index($1, step) == 1 && $2 != "ok" { print substr($1, length(step) + 1) }' "$logs/$1/jobs" 2>/dev/null | grep . || echo "$2"); do
		file=$logs/$1/$2/${name//\//-}
		{ [ -e "$file.json" ] && "$MTM_BUILT/testlog" failures "$file.json" | grep .; } ||
			{ echo "FAIL: $1/$2 $name" && tail -n 21 "$file.log" 2>/dev/null | cut -c 1-200 | sed 's/^/    /'; }
	done
}

# summary TARGET... prints the costliest jobs, the times of each step, and what failed. That comes last, because CI keeps only the end.
summary() {
	local target name verdict seconds processor total=0 failed=()
	echo "$SECONDS" >"$dir/seconds"
	echo "=== the costliest jobs: seconds, and seconds of processor time"
	for target; do cat "$logs/$target/jobs" 2>/dev/null; done | sort -k 4,4nr | head -15 | awk '{ printf "%5d %5d  %s\n", $3, $4, $1 }'
	echo "=== steps, which overlap"
	for target; do
		[ -s "$logs/$target/steps" ] && [ -s "$logs/$target/seconds" ] || { failed+=("$target/not-run") && continue; }
		total=$((total + $(<"$logs/$target/seconds")))
		while read -r name verdict seconds processor; do
			printf '%-6s %-28s %5d s %5d s of processor time\n' "$verdict" "$target/$name" "$seconds" "$processor"
			[ "$verdict" = ok ] || failed+=("$target/$name")
		done <"$logs/$target/steps"
	done
	total="$((total / 60)) min $((total % 60)) s"
	[ ${#failed[@]} -gt 0 ] || { echo "all tests passed in $total" && return 0; }
	echo "=== what failed (all output is in $logs)"
	for name in "${failed[@]}"; do what_failed "${name%/*}" "${name#*/}"; done | head -100
	echo "FAILED after $total: ${failed[*]}"
	return 1
}
