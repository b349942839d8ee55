name: Set up
description: Prepares a container of the image golang for the scripts in .ci, which install everything else.
runs:
  using: composite
  steps:
    - name: Let git use the checkout, which belongs to the runner's user
      shell: bash
      run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
    - uses: mamba-org/setup-micromamba@v3
      with:
        init-shell: none
    - uses: actions/cache@v5
      with:
        path: |
          /go/pkg/mod
          ~/.cache/go-build
        key: go-${{ github.job }}-${{ hashFiles('**/go.sum') }}
        restore-keys: go-${{ github.job }}-
