# Sourced by scripts/test.sh: runs jobs, keeps their output and times in .cache/test/TARGET, and sums them up.
# A step is a name for some jobs. One that fails stops no other.
logs=$PWD/.cache/test
user_cache=${XDG_CACHE_HOME:-$HOME/.cache}/mtm
export MTM_BUILT=$PWD/.cache/bin
memory= # removed at the end, so it must not come from the environment

# begin TARGET forgets the target's earlier run, and makes $TEST_TMP, which PostgreSQL's user may enter.
# The results of test-release stay in the user's cache, so that any clone can resume that run.
begin() {
	dir=$logs/$1
	rm -rf "$dir" && mkdir -p "$logs" || exit 1
	if [ "$1" = test-release ]; then
		mkdir -p "$user_cache/$1" && ln -s "$user_cache/$1" "$dir" && rm -f "$dir"/{steps,seconds}
	else
		mkdir "$dir"
	fi && TEST_TMP=$(mktemp -d) && chmod 711 "$TEST_TMP" || exit 1
	export TEST_TMP
	trap 'rm -rf "$TEST_TMP" "$memory"' EXIT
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
	echo "=== $name"
	mkdir -p "$dir/$name"
	{ time "$@" 2>&1 | tee "$dir/$name/$name.log"; } 2>"$TEST_TMP/time"
	code=$?
	[ $code = 0 ] || verdict=FAILED
	read -r wall user system <"$TEST_TMP/time"
	echo "$name $verdict $wall $((user + system))" >>"$dir/steps"
	return $code
}

# idly COMMAND... gives a background job only the processor time that nothing else wants.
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

# build_tests DIRECTORY compiles a package's tests once for all jobs of this run.
build_tests() {
	local done=$TEST_TMP/${1##*/}.built
	{
		flock 9 && { [ -e "$done" ] || { GOGC=400 go test -c -vet=off -ldflags=-w -o "$MTM_BUILT/" "./$1" && touch "$done"; }; }
	} 9>"$done.lock"
}

# built_test DIRECTORY ARGUMENT... runs some tests of a package that has many jobs.
built_test() {
	build_tests "$1" || return
	cd "$1" && go tool test2json -t -p "mtm/$1" "$MTM_BUILT/${1##*/}.test" -test.v=test2json -test.paniconexit0 -test.timeout=60m \
		-test.parallel=2 "${@:2}" | reported
}
export -f idly favored with reported go_test build_tests built_test

# run_jobs runs the target's jobs. Tests at full size take longer, and so have a record of their own.
run_jobs() {
	"$MTM_BUILT/testqueue" run -target "$TEST_TARGET" -dir "$dir" -record "$user_cache/test-record${LONG:+-long}.json" -steps "${STEP:-}" \
		-began "$BEGAN" ${BUDGET:+-budget "${BUDGET}m"} -since "${SINCE:-}" -variant "$SEED ${LONG:-}" -affected "${AFFECTED:-}" ${JOBS:+-jobs "$JOBS"} ||
		grep -qs FAILED "$dir/steps" || echo "queue FAILED 0 0" >>"$dir/steps"
}

# what_failed TARGET STEP
what_failed() {
	local name file
	for name in $(awk -v step="$2/" 'index($1, step) == 1 && ($2 == "FAILED" || $2 == "stopped") { print substr($1, length(step) + 1) }' "$logs/$1/jobs" 2>/dev/null | grep . || echo "$2"); do
		file=$logs/$1/$2/${name//\//-}
		{ [ -e "$file.json" ] && "$MTM_BUILT/testlog" failures "$file.json" | grep .; } ||
			{ echo "FAIL: $1/$2 $name" && tail -n 21 "$file.log" 2>/dev/null | cut -c 1-200 | sed 's/^/    /'; }
	done
}

# jobs_of TARGET... prints a line for each job: name, outcome, seconds, and seconds of processor time.
jobs_of() {
	local target
	for target; do cat "$logs/$target/jobs" 2>/dev/null; done
}

# not_finished OUTCOME TITLE TARGET... lists the jobs with that outcome, by step.
not_finished() {
	jobs_of "${@:3}" | awk -v outcome="$1" -v title="$2" '
		$2 == outcome { step = name = $1; sub(/\/.*/, "", step); sub(/[^\/]*\//, "", name); names[step] = names[step] " " name; n++ }
		END { if (n) print "=== " n " jobs " title; for (step in names) print step ":" names[step] }' | fold -s -w 160
}

# summary TARGET... prints what did not fit, the costliest jobs, the times of each step, and what failed. That comes last, because CI keeps
# only the end.
summary() {
	local target name verdict seconds processor total=0 failed=()
	echo "$SECONDS" >"$dir/seconds"
	not_finished left-out "were left out for lack of time, and keep their places" "$@"
	not_finished skipped "have skipped a test" "$@"
	not_finished stopped "were stopped before their end" "$@"
	echo "=== the costliest jobs: seconds, and seconds of processor time"
	jobs_of "$@" | sort -k 4,4nr | awk 'NR <= 20 && $3 { printf "%5d %5d  %s\n", $3, $4, $1 }'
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
	[ ${#failed[@]} -gt 0 ] || { echo "all tests that ran have passed, in $total" && return 0; }
	echo "=== what failed (all output is in $logs)"
	for name in "${failed[@]}"; do what_failed "${name%/*}" "${name#*/}"; done | head -100
	echo "FAILED after $total: ${failed[*]}"
	return 1
}
