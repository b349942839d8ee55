# The long checks, each week and on request. They must pass before a release.
name: full

on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  full:
    runs-on: ubuntu-latest
    timeout-minutes: 300
    # .ci/install needs Debian. Some tests mount file systems, and make network namespaces.
    container: {image: "golang:1.27-bookworm", options: --privileged --init}
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false, fetch-depth: 0} # the tests of upgrades build earlier releases
      - uses: ./.github/actions/set-up
      - run: .ci/full
      - if: failure()
        uses: actions/upload-artifact@v6
        with: {name: failed-seeds, path: .ci/failed-seeds, include-hidden-files: true}

  newest-go:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    container: golang:1.27-bookworm
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      - uses: ./.github/actions/set-up
      - run: make newest-go

  packages:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container: golang:1.27-bookworm
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false, fetch-depth: 0} # the version follows the last tag
      - uses: ./.github/actions/set-up
      - run: make dist
      - uses: actions/upload-artifact@v6
        with: {name: packages, path: bin/dist, retention-days: 14}
