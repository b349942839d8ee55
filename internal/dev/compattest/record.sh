#!/usr/bin/env bash
# Writes the data sets of a release to testdata/COMMIT: it runs this checkout's TestRecord in the source
# tree of that commit. It needs redis-server. For a release that has data already, run this script as it
# was in the commit that added its data.
set -euo pipefail
commit=${1:?usage: record.sh COMMIT [PATTERN of data sets]}
here=$(cd "$(dirname "$0")" && pwd)
tree=$(mktemp -d)
trap 'rm -rf "$tree"' EXIT

git -C "$here/../../.." archive "$commit" | tar -x -C "$tree"
rm -f "$tree"/internal/dev/compattest/*_test.go
cp "$here"/*_test.go "$tree/internal/dev/compattest/"
mkdir -p "$here/testdata/$commit"
cd "$tree/internal/dev"
GOWORK=$PWD/go.work SHOAL_REQUIRE_SERVERS=1 go test -tags integration -trimpath -vet=off ./compattest -count=1 -timeout 40m -run "^TestRecord/${2:-}" -v \
	-record "$here/testdata/$commit"
