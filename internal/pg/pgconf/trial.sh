# Fails if PostgreSQL would not start with another postgresql.auto.conf. The remaining arguments are the directories of its sockets.
programs=$1 config=$2 settings=$3 huge_pages=$4 logs=$5 log_file=$6 socket_group=$7
shift 7
fail() { printf '%s\n' "$*" >&2; exit 1; }

# A data directory without data, in which the relative paths of certificates and other files still work.
data=$scratch/data
mkdir -m 700 "$data" "$data/global"
cp global/pg_control "$data/global"
for file in *; do
	case $file in
	base | global | postmaster.* | postgresql.auto.conf*) ;;
	pg_*) [ -d "$file" ] || ln -s "$PWD/$file" "$data" ;;
	*) ln -s "$PWD/$file" "$data" ;;
	esac
done
printf '%s\n' "$settings" >"$data/postgresql.auto.conf"

# To compute this, the server checks all values and their combinations, and loads its libraries and certificates. It ends before it
# allocates memory, listens or reads data.
mb=$(timeout 20 "$programs/postgres" -C shared_memory_size -D "$data" -c config_file="$config" -c data_directory="$data" -c log_destination=stderr)

group=/sys/fs/cgroup$(sed -n 's/^0:://p' /proc/self/cgroup)
info() { sed -n "s/^$1: *\([0-9]*\).*/\1/p" /proc/meminfo; }
pages=$(info HugePages_Total) page=$(info Hugepagesize)
huge=$((${pages:-0} * ${page:-0} / 1024))
if [ "$huge_pages" = off ] || [ "$mb" -gt $huge ]; then
	[ "$huge_pages" != on ] || fail "it needs $mb MB of huge pages, and the machine has $huge MB"
	for bytes in $(($(info MemTotal) * 1024)) $(cat "$group/memory.max" /sys/fs/cgroup/memory/memory.limit_in_bytes 2>/dev/null); do
		[ "$bytes" = max ] || [ "$mb" -lt $((bytes / 1048576)) ] || fail "it needs $mb MB of shared memory, and may use $((bytes / 1048576)) MB"
	done
fi

if [ -n "$socket_group" ]; then
	{ id -Gn && id -G; } | tr ' ' '\n' | grep -qxF -- "$socket_group" || fail "its user $(id -un) is not in the group $socket_group, which its sockets would get"
fi

case $log_file in
*/* | *%D* | *%x*) [ -z "$logs" ] || fail "it creates no directory for a log file, so log_filename must not name one: use log_directory" ;;
esac
[ -e "$logs" ] || logs=$(dirname -- "$logs") # the server creates the last directory
for dir in "$logs" "$@"; do
	case $dir in
	@*) ;;
	*) [ -d "$dir" ] && [ -w "$dir" ] || fail "it cannot write to the directory $dir" ;;
	esac
done
