#!/bin/sh
# pack.sh VERSION ARCH PROGRAMS SHOALCTL OUT packs shoal and shoalctl from the directory PROGRAMS
# into an archive, a deb and an rpm in OUT. SHOALCTL runs on this machine. All paths are absolute.
set -eu
version=$1 arch=$2 programs=$3 shoalctl=$4 out=$5
top=$(cd "$(dirname "$0")/.." && pwd)
PATH=${SHOAL_TOOLS:-$HOME/.cache/shoal}:$PATH
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
name=shoal_${version}_linux_$arch
umask 022
mkdir "$work/$name" "$work/$name/completions"
cd "$work/$name"

install -m 755 "$programs/shoal" "$programs/shoalctl" .
cp -R "$top/packaging/shoal.yml" "$top"/examples/deploy/systemd/shoal.* \
	"$top/examples/deploy/monitoring" "$top/docs" "$top/README.md" "$top/CHANGELOG.md" "$top/LICENSE" .
for shell in bash zsh fish; do
	"$shoalctl" completion $shell >completions/shoalctl.$shell
done
tar -C "$work" --owner=0 --group=0 --sort=name -czf "$out/$name.tar.gz" "$name"

# A package has a user of its own, so that secrets in /etc/shoal can belong to its group.
sed -i -e 's|/usr/local/bin/|/usr/bin/|' -e 's|^DynamicUser=yes$|User=shoal|' shoal.service
cp "$top"/packaging/*install.sh "$top"/packaging/*remove.sh .
for format in deb rpm; do
	# In both formats, a tilde sorts a candidate such as 1.0.0-rc1 before its release.
	VERSION=$(echo "$version" | tr - '~') ARCH=$(echo "$arch" | sed s/armv7/arm7/) \
		nfpm package --config "$top/packaging/nfpm.yml" --packager $format --target "$out/"
done
