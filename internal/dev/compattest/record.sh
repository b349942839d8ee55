#!/usr/bin/env bash
# Writes the data sets of a release to testdata/COMMIT: it runs this checkout's TestRecord in the source
# tree of that commit. It needs redis-server. For an earlier release than the latest, run this script as it
# was in the commit that added its data.
set -euo pipefail
commit=${1:?usage: record.sh COMMIT [PATTERN of data sets]}
here=$(cd "$(dirname "$0")" && pwd)
tree=$(mktemp -d)
trap 'rm -rf "$tree"' EXIT

git -C "$here/../../.." archive "$commit" | tar -x -C "$tree"
rm -f "$tree"/internal/tests/compattest/*_test.go
cp "$here"/*_test.go "$tree/internal/tests/compattest/"
mkdir -p "$here/testdata/$commit"
cd "$tree"
SHOAL_REQUIRE_SERVERS=1 go test -tags integration -trimpath -vet=off ./internal/tests/compattest -count=1 -run "^TestRecord/${2:-}" -v \
	-record "$here/testdata/$commit"
