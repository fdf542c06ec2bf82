# Few rules, all meant. `make lint` runs them; `make test` does not.
version: "2"
issues:
  max-issues-per-linter: 0
  max-same-issues: 0
linters:
  default: none
  enable:
    - bodyclose     # a response left open keeps its connection
    - errcheck      # no error goes unseen; `_ =` says that one may
    - errorlint     # errors.Is and %w, not == and %v
    - govet
    - ineffassign
    - misspell
    - nilerr        # an error found and nil returned
    - noctx         # what waits for the network has a context
    - revive
    - staticcheck
    - unconvert
    - unparam
    - unused
  settings:
    revive:
      rules:
        - name: exported          # every exported name says what it promises
          arguments: [disableStutteringCheck]
        - name: package-comments
        - name: context-as-argument
        - name: error-strings
        - name: receiver-naming
        - name: dot-imports
        - name: unreachable-code
    errcheck:
      exclude-functions: # like Close
        - (*github.com/coder/websocket.Conn).CloseNow
    misspell:
      ignore-rules: [exportfs]
    staticcheck:
      # Its own defaults. The QF checks are an editor's offers of refactorings, not faults.
      # S1005 forbids the `_ = <-errs` that errcheck asks for.
      checks: [all, -QF*, -S1005, -ST1000, -ST1003, -ST1016, -ST1020, -ST1021, -ST1022]
    errorlint:
      comparison: false # io.EOF at the end of a stream is compared
  exclusions:
    generated: strict
    presets: [std-error-handling] # Close after reading, and the like
    paths: [gen]
    rules:
      - path: _test\.go|^e2e/|^internal/testkit/ # tests end anyway
        linters: [bodyclose, noctx, unparam]
      - path: _test\.go # a test formats errors that may be nil
        text: non-wrapping format verb
      - text: SA1019.*(v1\.Endpoints|v1\.EndpointSubset|OrphanDependents|SelfLink) # Kubernetes still serves them
        linters: [staticcheck]
formatters:
  enable: [gofmt, goimports]
  settings:
    goimports:
      local-prefixes: [github.com/wherry-project/wherry]
