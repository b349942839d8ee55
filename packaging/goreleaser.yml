# The archives, the debs and the rpms. dist.sh runs GoReleaser in a directory that has the files named
# here, and sets VERSION and ARCHS.
version: 2
project_name: shoal
snapshot:
  version_template: "{{ .Env.VERSION }}"

# Each architecture has its own builds, because only a whole build can be skipped.
builds:
  - &build
    id: shoal-amd64
    dir: checkout
    main: ./cmd/shoal
    binary: shoal
    targets: [linux_amd64_v1]
    skip: &amd64 '{{ not (contains .Env.ARCHS "amd64") }}'
    env: [CGO_ENABLED=0] # the programs then need no library, and run on any distribution
    flags: [-trimpath]
    ldflags: ["-s -w -X github.com/shoalmq/shoal/internal/base/release.version={{ .Version }}"]
  - {<<: *build, id: shoal-arm64, targets: [linux_arm64], skip: &arm64 '{{ not (contains .Env.ARCHS "arm64") }}'}
  - {<<: *build, id: shoal-armv7, targets: [linux_arm_7], skip: &armv7 '{{ not (contains .Env.ARCHS "armv7") }}'}
  - &shoalctl {<<: *build, id: shoalctl-amd64, main: ./cmd/shoalctl, binary: shoalctl, skip: *amd64}
  - {<<: *shoalctl, id: shoalctl-arm64, targets: [linux_arm64], skip: *arm64}
  - {<<: *shoalctl, id: shoalctl-armv7, targets: [linux_arm_7], skip: *armv7}

archives:
  - name_template: "shoal_{{ .Version }}_linux_{{ .Arch }}{{ with .Arm }}v{{ . }}{{ end }}"
    wrap_in_directory: true
    builds_info: {owner: root, group: root, mode: 0755}
    files:
      - {src: completions, info: &file {owner: root, group: root, mode: 0644}}
      - {src: "{{ .Arch }}/*", strip_parent: true, info: *file}
      - {src: shoal.*, info: *file}
      - {src: monitoring, info: *file}
      - {src: docs, info: *file}
      - {src: "{README.md,CHANGELOG.md,SECURITY.md,LICENSE}", info: *file}

nfpms:
  - formats: [deb, rpm]
    file_name_template: "{{ .ConventionalFileName }}"
    section: net
    priority: optional
    maintainer: The Shoal project
    homepage: https://github.com/shoalmq/shoal
    license: Apache-2.0
    description: |
      MQTT broker that runs alone or as a cluster
      Shoal speaks MQTT 3.1, 3.1.1 and 5.0. Its nodes act as one broker, and
      need no database. This package has the server and shoalctl.
    umask: 0o022
    contents:
      - {src: package/shoal.service, dst: /usr/lib/systemd/system/shoal.service}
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
      - {src: "{{ .Arch }}/*", dst: /usr/share/doc/shoal/}
      - {src: docs, dst: /usr/share/doc/shoal/docs, type: tree}
      - {src: monitoring, dst: /usr/share/doc/shoal/monitoring, type: tree}
      - {src: shoal.socket, dst: /usr/share/doc/shoal/shoal.socket}
      - {src: README.md, dst: /usr/share/doc/shoal/README.md}
      - {src: CHANGELOG.md, dst: /usr/share/doc/shoal/CHANGELOG.md}
      - {src: SECURITY.md, dst: /usr/share/doc/shoal/SECURITY.md}
      - {src: LICENSE, dst: /usr/share/doc/shoal/copyright}
    scripts:
      preinstall: preinstall.sh
      postinstall: postinstall.sh
      preremove: preremove.sh
      postremove: postremove.sh
    deb:
      predepends: [passwd]
    overrides:
      rpm:
        dependencies: [/usr/sbin/useradd]

# The bill of materials is also a file of its own, so that a scanner needs to unpack nothing.
sboms:
  - artifacts: archive
    documents: ["shoal_{{ .Version }}_linux_{{ .Arch }}{{ with .Arm }}v{{ . }}{{ end }}.cdx.json"]
    cmd: cp
    args: ["../{{ .Arch }}/sbom.cdx.json", $document] # it runs in the directory dist

checksum:
  name_template: SHA256SUMS
