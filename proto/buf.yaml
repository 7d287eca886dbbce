# `buf lint` in this directory must be silent. A test of crates/protocol/api also checks the most
# important rules, so buf is not required.
version: v2
lint:
  use:
    - STANDARD
  ignore:
    # Google's files, unchanged (Apache-2.0), so that plain protoc needs no other source.
    - google
    # Used only by the nodes of a cluster. No client is generated from them.
    - holdfast/internal
    - holdfast/storage
breaking:
  use:
    - FILE
  ignore:
    # Used only between the nodes of a cluster. The feature level governs its compatibility.
    - holdfast/internal
