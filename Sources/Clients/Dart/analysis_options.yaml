analyzer:
  language:
    strict-casts: true
    strict-inference: true
    strict-raw-types: true

linter:
  rules:
    - annotate_overrides
    - avoid_dynamic_calls
    - avoid_void_async
    - cancel_subscriptions
    - comment_references
    - curly_braces_in_flow_control_structures
    - directives_ordering
    - empty_catches
    - library_private_types_in_public_api
    - prefer_final_fields
    - prefer_final_locals
    - prefer_single_quotes
    - public_member_api_docs
    - unawaited_futures
    - unnecessary_lambdas
    - use_rethrow_when_possible
