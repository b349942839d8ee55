# These checks can begin to fail without a commit, so they run each day.
name: security

on:
  schedule:
    - cron: "43 3 * * *"
  pull_request:
    paths: [go.mod, go.sum]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  vulncheck:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    container: golang:1.27-bookworm
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      - uses: ./.github/actions/set-up
      - run: make vulncheck

  fuzz:
    if: github.event_name != 'pull_request'
    runs-on: ubuntu-latest
    timeout-minutes: 150
    container: golang:1.27-bookworm
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      - uses: ./.github/actions/set-up
      - run: make fuzz FUZZTIME=1m
      - if: failure() # Go has saved the input that fails
        uses: actions/upload-artifact@v6
        with: {name: fuzz-inputs, path: "**/testdata/fuzz"}
