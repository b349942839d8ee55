# The deb and the rpm. pack.sh runs nfpm in a directory that has the files named here.
name: shoal
version: ${VERSION}
version_schema: none
arch: ${ARCH}
platform: linux
section: net
maintainer: The Shoal project
homepage: https://github.com/shoalmq/shoal
license: Apache-2.0
description: |
  MQTT broker that runs alone or as a cluster
  Shoal speaks MQTT 3.1, 3.1.1 and 5.0. Its nodes act as one broker, and
  need no database. This package has the server and shoalctl.
contents:
  - {src: shoal, dst: /usr/bin/shoal}
  - {src: shoalctl, dst: /usr/bin/shoalctl}
  - {src: shoal.service, dst: /usr/lib/systemd/system/shoal.service}
  # Only root and the broker enter this directory, and new files in it get the broker's group.
  - {dst: /etc/shoal, type: dir, file_info: {group: shoal, mode: 02750}}
  - src: shoal.yml
    dst: /etc/shoal/shoal.yml
    type: config|noreplace
    file_info: {group: shoal, mode: 0640}
  - {src: completions/shoalctl.bash, dst: /usr/share/bash-completion/completions/shoalctl}
  - {src: completions/shoalctl.fish, dst: /usr/share/fish/vendor_completions.d/shoalctl.fish}
  - {src: completions/shoalctl.zsh, dst: /usr/share/zsh/vendor-completions/_shoalctl, packager: deb}
  - {src: completions/shoalctl.zsh, dst: /usr/share/zsh/site-functions/_shoalctl, packager: rpm}
  - {src: docs, dst: /usr/share/doc/shoal/docs, type: tree}
  - {src: monitoring, dst: /usr/share/doc/shoal/monitoring, type: tree}
  - {src: README.md, dst: /usr/share/doc/shoal/README.md}
  - {src: CHANGELOG.md, dst: /usr/share/doc/shoal/CHANGELOG.md}
  - {src: LICENSE, dst: /usr/share/doc/shoal/copyright}
  - {src: shoal.socket, dst: /usr/share/doc/shoal/shoal.socket}
scripts:
  preinstall: preinstall.sh
  postinstall: postinstall.sh
  preremove: preremove.sh
  postremove: postremove.sh
deb:
  predepends: [passwd]
overrides:
  rpm:
    depends: [/usr/sbin/useradd]
