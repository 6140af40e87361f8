# Sourced by scripts/test.sh: runs steps, keeps their output and times in .cache/test/TARGET, and sums them up.
# A step that fails stops no other. STEP="NAME..." in the environment leaves out all others.
logs=$PWD/.cache/test
testlog=$PWD/.cache/bin/testlog
known=()
declare -A pids

# begin TARGET forgets the target's earlier run, and makes $tmp, which PostgreSQL's user may enter.
begin() {
	dir=$logs/$1
	rm -rf "$dir" && mkdir -p "$dir" && tmp=$(mktemp -d) && chmod 711 "$tmp" || exit 1
	trap 'for pid in "${pids[@]}"; do kill -- "-$pid" 2>/dev/null; done; rm -rf "$tmp"' EXIT
}

chosen() {
	known+=("$1")
	[ -z "${STEP:-}" ] || [[ " $STEP " == *" $1 "* ]]
}

# record NAME CODE SECONDS [REMARK]
record() {
	local verdict=ok
	[ "$2" = 0 ] || verdict=FAILED
	echo "--- $1: $verdict ($3 s)"
	echo "$1 $verdict $3 ${4:-}" >>"$dir/steps"
	return "$2"
}

# always NAME COMMAND... is a step that the others need.
always() {
	local name=$1 from=$SECONDS
	shift
	known+=("$name")
	echo "=== $name"
	events=$dir/$name.json "$@" 2>&1 | tee "$dir/$name.log"
	record "$name" $? $((SECONDS - from))
}

# step NAME COMMAND...
step() { ! chosen "$1" || always "$@"; }

# go_test ARGUMENT... is go test within a step. Vet is a step of its own, and a program links faster without data for debuggers.
go_test() { go test -json -vet=off -ldflags=-w "$@" | tee -a "$events" | "$testlog" print; }
export -f go_test
export testlog

# background NAME COMMAND... is a step that has no time limits, on processor time that nothing else wants. collect waits for it.
background() {
	local name=$1 idle=(nice -n 19)
	chosen "$name" || return 0
	shift
	if chrt --idle 0 true 2>/dev/null; then idle=(chrt --idle 0); fi
	# A session of its own, which the EXIT trap ends. Linux shares the processor among sessions first, and each PostgreSQL process has one.
	events=$dir/$name.json setsid "${idle[@]}" bash -o pipefail -c \
		'{ echo 19 >/proc/self/autogroup; } 2>/dev/null; TIMEFORMAT="%0U %0S"; { time "$@" 2>&1; } 2>"$0"' "$tmp/$name.time" "$@" \
		>"$dir/$name.log" </dev/null &
	pids[$name]=$!
}

# collect NAME... records how long it had to wait for each.
collect() {
	local name from code user system
	for name; do
		[ -n "${pids[$name]:-}" ] || continue
		echo "=== $name"
		from=$SECONDS
		wait "${pids[$name]}"
		code=$?
		unset "pids[$name]"
		cat "$dir/$name.log"
		read -r user system <"$tmp/$name.time"
		record "$name" $code $((SECONDS - from)) "of waiting; it ran beside other steps, and took $((user + system)) s of processor time"
	done
}

# finish waits for what still runs, and refuses a STEP that names none.
finish() {
	local name
	collect "${!pids[@]}"
	for name in ${STEP:-}; do
		[[ " ${known[*]} " == *" $name "* ]] ||
			always "$name" sh -c 'echo "no such step; there are: $*"; exit 2' sh $(printf '%s\n' "${known[@]}" | uniq)
	done
}

# events_of TARGET... prints the files that go_test wrote.
events_of() {
	local target
	for target; do compgen -G "$logs/$target/*.json"; done
}

# summary TARGET... prints the slowest tests, the time of each step, and what failed. That comes last, because CI keeps only the end.
summary() {
	local target name verdict seconds remark total=0 failed=() files causes
	mapfile -t files < <(events_of "$@")
	if [ ${#files[@]} -gt 0 ]; then
		echo "=== slowest tests"
		"$testlog" slowest "${files[@]}"
	fi
	echo "=== steps"
	for target; do
		[ -s "$logs/$target/steps" ] || { failed+=("$target/not-run") && continue; }
		while read -r name verdict seconds remark; do
			printf '%-6s %-28s %5d s%s\n' "$verdict" "$target/$name" "$seconds" "${remark:+ $remark}"
			total=$((total + seconds))
			[ "$verdict" = ok ] || failed+=("$target/$name")
		done <"$logs/$target/steps"
	done
	total="$((total / 60)) min $((total % 60)) s"
	[ ${#failed[@]} -gt 0 ] || { echo "all tests passed in $total" && return 0; }
	echo "=== what failed (all output is in $logs)"
	for name in "${failed[@]}"; do
		causes=$([ ! -e "$logs/$name.json" ] || "$testlog" failures "$logs/$name.json")
		[ -n "$causes" ] || causes=$(echo "FAIL: $name" && tail -n 21 "$logs/$name.log" 2>/dev/null | cut -c 1-200 | sed 's/^/    /')
		echo "$causes"
	done
	echo "FAILED after $total: ${failed[*]}"
	return 1
}
