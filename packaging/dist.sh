#!/bin/sh
# dist.sh [ARCH…] builds both programs for Linux, and leaves an archive, a deb and an rpm for each
# architecture in bin/dist, or in the directory DIST, with their bills of materials and checksums.
# `make dist` runs it. It generates what is not in the checkout, and leaves the rest to GoReleaser.
set -eu
cd "$(dirname "$0")/.."
[ $# -gt 0 ] || set -- amd64 arm64 armv7
for arch in "$@"; do
	case $arch in
	amd64 | arm64 | armv7) ;;
	*)
		echo "dist.sh: there are no packages for $arch; choose from amd64, arm64 and armv7" >&2
		exit 2
		;;
	esac
done

# A tag is the version. Any other commit follows the release that the source names, in the order of
# their times.
if [ -z "${VERSION:-}" ]; then
	if ! git rev-parse --quiet --verify HEAD >/dev/null; then
		echo 'dist.sh: this is no git checkout; name the version, as in make dist VERSION=1.0.0' >&2
		exit 2
	fi
	if ! VERSION=$(git describe --tags --match 'v[0-9]*' --exact-match 2>/dev/null); then
		last=$(sed -n 's/^const Number = "\(.*\)"$/\1/p' internal/base/release/release.go)
		VERSION=$last+git$(TZ=UTC git log -1 --format=%cd.%h --date=format-local:%Y%m%d%H%M%S)
	fi
fi
VERSION=${VERSION#v}

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
umask 022
export CGO_ENABLED=0 GOWORK=off

# GoReleaser packs only files below the directory in which it runs.
cp -R packaging/*.yml packaging/*install.sh packaging/*remove.sh examples/deploy/systemd/shoal.* \
	examples/deploy/monitoring docs README.md CHANGELOG.md SECURITY.md LICENSE "$work"
ln -s "$PWD" "$work/checkout"
mkdir "$work/completions" "$work/package"
go build -trimpath -o "$work/tools/" ./cmd/shoalctl ./packaging/notices # for this machine
for shell in bash zsh fish; do
	"$work/tools/shoalctl" completion $shell >"$work/completions/shoalctl.$shell"
done
for arch in "$@"; do
	"$work/tools/notices" -out "$work/${arch%v7}" -arch "${arch%v7}" -version "$VERSION" \
		./cmd/shoal ./cmd/shoalctl
done
# A package has a user of its own, so that secrets in /etc/shoal can belong to its group.
sed -e 's|/usr/local/bin/|/usr/bin/|' -e 's|^DynamicUser=yes$|User=shoal|' \
	"$work/shoal.service" >"$work/package/shoal.service"

# A snapshot needs no tag, and publishes nothing.
export VERSION ARCHS="$*" PATH="${SHOAL_TOOLS:-$HOME/.cache/shoal}:$PATH"
(cd "$work" && goreleaser release --snapshot --timeout 2h --config goreleaser.yml)

# GoReleaser leaves its own files beside the packages.
[ -n "${DIST:-}" ] || rm -rf bin/dist
mkdir -p "${DIST:=bin/dist}"
find "$work/dist" -maxdepth 1 -type f \( -name 'shoal*' -o -name SHA256SUMS \) -exec mv {} "$DIST" \;
cat "$DIST/SHA256SUMS"
