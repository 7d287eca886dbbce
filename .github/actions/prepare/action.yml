name: Prepare
description: Prepares a Debian container with rustup for cargo xtask, which installs all other tools
runs:
  using: composite
  steps:
    - shell: bash
      # The checkout belongs to the runner's user, and the container runs as root.
      run: |
        git config --global --add safe.directory "$GITHUB_WORKSPACE"
        rustup toolchain install
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
