#!/bin/sh
# dist.sh [ARCH…] builds both programs for Linux, and leaves an archive, a deb and an rpm for each
# architecture in bin/dist, with their checksums. `make dist` runs it.
set -eu
cd "$(dirname "$0")/.."
[ $# -gt 0 ] || set -- amd64 arm64 armv7

# A tag is the version. Any other commit follows the last tag, in the order of their times.
if [ -z "${VERSION:-}" ]; then
	if ! git rev-parse --quiet --verify HEAD >/dev/null; then
		echo 'dist.sh: this is no git checkout; name the version, as in make dist VERSION=1.0.0' >&2
		exit 2
	fi
	if ! VERSION=$(git describe --tags --match 'v[0-9]*' --exact-match 2>/dev/null); then
		last=$(git describe --tags --match 'v[0-9]*' --abbrev=0 2>/dev/null || echo 0.0.0)
		VERSION=$last+git$(TZ=UTC git log -1 --format=%cd.%h --date=format-local:%Y%m%d%H%M%S)
	fi
fi
VERSION=${VERSION#v}

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
rm -rf bin/dist
mkdir -p bin/dist
go build -o "$work/shoalctl" ./cmd/shoalctl # for this machine: it prints the completions
for arch in "$@"; do
	# Without cgo the programs need no library, and run on any distribution.
	CGO_ENABLED=0 GOOS=linux GOARCH=${arch%v7} GOARM=7 go build -trimpath -o "$work/$arch/" \
		-ldflags "-s -w -X github.com/shoalmq/shoal/internal/base/release.version=$VERSION" \
		./cmd/shoal ./cmd/shoalctl
	packaging/pack.sh "$VERSION" "$arch" "$work/$arch" "$work/shoalctl" "$PWD/bin/dist"
done
cd bin/dist
sha256sum shoal* >SHA256SUMS
cat SHA256SUMS
