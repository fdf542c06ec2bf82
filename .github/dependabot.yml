version: 2
updates:
  - package-ecosystem: gomod
    # bench/ imports the main module, which imports client/, so the three change together.
    directories: [/, /bench, /client]
    schedule:
      interval: weekly
    cooldown:
      default-days: 7
    commit-message:
      prefix: deps
    groups:
      go:
        patterns: ['*']
        # A new version may have new keys, each of which needs a row in internal/cli/compose/keys.
        exclude-patterns: [github.com/compose-spec/compose-go/*]
    ignore:
      # A new minor version of Kubernetes is a new API, which needs more than a new go.mod.
      - dependency-name: k8s.io/*
        update-types: [version-update:semver-major, version-update:semver-minor]

  - package-ecosystem: gomod
    directories: [/tools, /tools/apilint, /tools/check, /tools/lint, /tools/package, /tools/sbom, /tools/vuln]
    schedule:
      interval: monthly
    cooldown:
      default-days: 7
    commit-message:
      prefix: tools
    # Go lists the modules of tools as indirect.
    allow:
      - {dependency-name: github.com/bufbuild/buf, dependency-type: all}
      - {dependency-name: github.com/CycloneDX/cyclonedx-gomod, dependency-type: all}
      - {dependency-name: github.com/fullstorydev/grpcurl, dependency-type: all}
      - {dependency-name: github.com/golangci/golangci-lint/*, dependency-type: all}
      - {dependency-name: github.com/googleapis/api-linter/*, dependency-type: all}
      - {dependency-name: github.com/goreleaser/nfpm/*, dependency-type: all}
      - {dependency-name: golang.org/x/vuln, dependency-type: all}
      - {dependency-name: honnef.co/go/tools, dependency-type: all}
    groups:
      tools:
        patterns: ['*']

  # These modules are updated by hand, with the version of Kubernetes. The limit leaves them only security updates.
  - package-ecosystem: gomod
    directories: [/e2e/operator, /tools/conformance, /tools/gateway, /tools/metricsserver, /tools/sampleapi, /tools/tailscale]
    schedule:
      interval: monthly
    open-pull-requests-limit: 0
    commit-message:
      prefix: tools

  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
    cooldown:
      default-days: 7
    commit-message:
      prefix: workflows
    groups:
      actions:
        patterns: ['*']
