# What .ci/run and .ci/full share. They read it in the top folder of the checkout.

# The programs are tested as they are shipped, without cgo. With -trimpath, Go's cache of builds
# serves every clone. -count=1 keeps results out of its cache. The linter includes go vet.
export CGO_ENABLED=0
GOFLAGS="$(go env GOFLAGS) -trimpath -count=1 -vet=off"
export GOFLAGS
export MAKEFLAGS=--no-print-directory

# internal/dev is a module of its own. With its workspace, one command reaches both modules.
export GOWORK=$PWD/internal/dev/go.work
all=(./... ./internal/dev/...)

# A test that would skip for want of a server fails.
export SHOAL_REQUIRE_SERVERS=1
unset SHOAL_TEST_LONG

results=()
failed=0

# step NAME COMMAND… runs a command, and notes its result and its time. It returns its status.
step() {
	local name=$1 began=$SECONDS result=ok status=0
	shift
	echo "== $name"
	"$@" || status=$?
	if [ "$status" -ne 0 ]; then
		result=FAILED
		failed=1
	fi
	results+=("$(printf '%-16s %-6s %5d s' "$name" "$result" $((SECONDS - began)))")
	echo "== ${results[-1]}"
	return "$status"
}

# in_background NAME COMMAND… starts a step with the lowest priority, so that it takes no time from
# tests that run in real time. join_background waits for these steps, and prints their output.
background=()
in_background() {
	local log
	log=$(mktemp)
	(step "$1" nice -n 19 "${@:2}") >"$log" 2>&1 &
	background+=("$! $log")
}

join_background() {
	local job log
	for job in "${background[@]}"; do
		log=${job#* }
		wait "${job%% *}" || failed=1
		cat "$log"
		results+=("$(tail -n 1 "$log" | cut -c 4-)")
		rm -f "$log"
	done
	background=()
}

# finish prints the table of the steps, and ends the script with status 1 if one has failed.
finish() {
	echo
	printf '%s\n' "${results[@]}"
	printf '%-23s %5d s\n' 'in all' "$SECONDS"
	exit "$failed"
}

# race ARGUMENT… runs go test with the race detector, which needs cgo.
#
# In bubbles of testing/synctest the detector itself may crash (golang/go#78156), with a failed
# check or a bare signal. That says nothing about the tests. So if it has crashed and no test has
# failed, the packages in which it did run once more. They then get one core, because the crash
# needs two timers that fire in parallel. The arguments have the flags first, then --, and then the
# packages.
race() {
	local flags=(-tags integration -race -timeout 30m) log again status=0
	while [ "$1" != -- ]; do
		flags+=("$1")
		shift
	done
	shift
	log=$(mktemp)
	CGO_ENABLED=1 go test "${flags[@]}" "$@" 2>&1 | tee "$log" || status=$?
	if [ "$status" -ne 0 ] &&
		grep -qE 'ThreadSanitizer: CHECK failed|^SIGSEGV: segmentation violation$' "$log" &&
		! grep -qE '^ *--- FAIL|^panic:|DATA RACE|^fatal error|unexpected goroutines' "$log"; then
		echo 'The race detector has crashed; the packages in which it did run again.'
		mapfile -t again < <(awk '$1 == "FAIL" && NF > 1 { print $2 }' "$log")
		status=0
		GOMAXPROCS=1 CGO_ENABLED=1 go test "${flags[@]}" "${again[@]}" || status=$?
	fi
	rm -f "$log"
	return "$status"
}
