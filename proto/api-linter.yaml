# The exceptions from Google's API Improvement Proposals (https://aip.dev) in wherry.v1. docs/reference/grpc-api.md gives the reasons.
- disabled_rules:
    # Objects have Kubernetes' names, and every method has messages of its own.
    - core::0123
    - core::0131
    - core::0132
    - core::0133
    - core::0134
    - core::0135
    # The files import only the well-known types, and so have none of Google's annotations.
    - core::0127::http-annotation
    - core::0148::uid-format
    - core::0155::request-id-format
    - core::0203::field-behavior-required
    # Only Resources.List and Routes.ListRoutes have pages.
    - core::0158
# The methods have the names of Kubernetes' verbs and subresources.
- included_paths: [wherry/v1/resources.proto, wherry/v1/pods.proto]
  disabled_rules: [core::0136::verb-noun]
# PurgeVolumes is not the standard method for deleting by a filter.
- included_paths: [wherry/v1/volumes.proto]
  disabled_rules: [core::0165]
# An object can be of any kind.
- included_paths: [wherry/v1/resources.proto]
  disabled_rules: [core::0146::any]
