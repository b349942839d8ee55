# The checks of each commit. A workflow only calls the scripts in .ci and targets of make, so that
# each failure can be repeated on any machine.
name: check

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: check-${{ github.event.pull_request.number || github.sha }}
  cancel-in-progress: true

jobs:
  run:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    # .ci/install needs Debian. Some tests mount file systems, and make network namespaces.
    container: {image: "golang:1.27-bookworm", options: --privileged --init}
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      - uses: ./.github/actions/set-up
      - run: .ci/run

  workflows:
    runs-on: ubuntu-latest
    timeout-minutes: 15
    container: golang:1.27-bookworm
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      - uses: ./.github/actions/set-up
      - run: make lint-workflows
