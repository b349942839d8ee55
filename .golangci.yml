version: "2"

run:
  timeout: 30m
  build-tags: [integration]
  allow-parallel-runners: true # an editor may be checking at the same time

linters:
  default: none
  enable:
    # Faults.
    - bodyclose
    - copyloopvar
    - durationcheck
    - errcheck
    - errorlint
    - exhaustive
    - fatcontext
    - govet
    - ineffassign
    - makezero
    - nilerr
    - noctx
    - staticcheck
    - unused
    - wastedassign
    # Clarity.
    - gocritic
    - lll
    - misspell
    - nolintlint
    - predeclared
    - revive
    - testifylint
    - unconvert
    - unparam
    - usestdlibvars
    # The house's rules.
    - depguard
    - sloglint
  settings:
    depguard:
      rules:
        # imports_test.go holds the whole table; this tells early.
        no-second-best:
          deny:
            - pkg: math/rand$
              desc: math/rand/v2
            - pkg: io/ioutil
              desc: io and os
    errcheck:
      check-type-assertions: false
      check-blank: false
    errorlint:
      errorf: true
    exhaustive:
      # Only the switches with the comment //exhaustive:enforce, such as those over a session's phase.
      explicit-exhaustive: true
    gocritic:
      enabled-tags:
        - diagnostic
        - performance
      disabled-checks:
        - hugeParam # what is large and passed by value is so on purpose: events, messages
        - rangeValCopy
        - evalOrder # sees methods with pointer receivers everywhere
        - ifElseChain
    govet:
      enable-all: true
      disable:
        - fieldalignment # fields are in the order in which they are understood
        - shadow # err, mostly
    lll:
      line-length: 100
      tab-width: 4
    misspell:
      locale: UK
      ignore-rules: [mosquitto, initializing, leveler, materialize, optimize] # names of others
    nolintlint:
      require-explanation: true
      require-specific: true
    revive:
      rules:
        - name: blank-imports
        - name: context-as-argument
          arguments:
            - allowTypesBefore: "*testing.T,testing.TB,*testing.B"
        - name: context-keys-type
        - name: datarace
        - name: defer
          arguments: [["loop", "method-call", "recover", "immediate-recover"]]
        - name: dot-imports
        - name: early-return
        - name: error-naming
        - name: error-return
        - name: error-strings
        - name: exported
          arguments: ["sayRepetitiveInsteadOfStutters"]
        - name: identical-branches
        - name: increment-decrement
        - name: indent-error-flow
        - name: package-comments
        - name: range
        - name: range-val-in-closure
        - name: receiver-naming
        - name: superfluous-else
        - name: unexported-return
        - name: unreachable-code
        - name: unused-parameter
        - name: use-any
        - name: var-declaration
        - name: waitgroup-by-value
    predeclared:
      ignore: [new]
    sloglint:
      no-mixed-args: true
      no-global: ""
      static-msg: true
      key-naming-case: snake
    staticcheck:
      checks: ["all", "-QF*", "-ST1000", "-ST1003", "-ST1020", "-ST1021", "-ST1022"]
  exclusions:
    generated: lax
    presets:
      - std-error-handling
    rules:
      - path: (_test\.go|\w+test/.*)$
        linters: [noctx, unparam, errorlint, lll]
      - path: _test\.go
        linters: [revive]
        text: unused-parameter
      - linters: [lll] # long strings, commands and tables in comments, and reasons, stay whole
        source: '["`].{40}|["`][^"`]*$|^\s*//(\t|  )|//nolint:'
      - linters: [noctx] # binding a port does not wait
        text: net\.(Listen|ListenPacket) must not be called

formatters:
  enable:
    - gofumpt
  settings:
    gofumpt:
      module-path: github.com/shoalmq/shoal
      extra-rules: false
  exclusions:
    generated: lax

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
