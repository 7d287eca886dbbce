# Tests, builds, signs and publishes a tag. Started by hand on a branch, it only tests and builds.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

env:
  TAG: ${{ github.ref_type == 'tag' && github.ref_name || '' }}

jobs:
  test:
    uses: ./.github/workflows/test.yml

  # These jobs use no cache, so that no other run can influence what is published.
  build:
    strategy:
      matrix:
        include:
          - { name: amd64, runner: ubuntu-24.04, options: "--only program,image --arch amd64" }
          - { name: arm64, runner: ubuntu-24.04-arm, options: "--only program,image --arch arm64" }
          - { name: libraries, runner: ubuntu-24.04, options: "--only libraries,chart" }
    name: build ${{ matrix.name }}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    container:
      # The packages need the C library of this system, or a newer one.
      image: rust:1-bookworm
      options: --init --privileged --volume /tmp
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: cargo xtask release ${{ matrix.options }} ${TAG:+--tag "$TAG"} --install-tools
      - run: cargo xtask release ${{ matrix.options }} ${TAG:+--tag "$TAG"}
      - uses: actions/upload-artifact@v6
        with:
          name: ${{ matrix.name }}
          path: target/dist
          if-no-files-found: error

  publish:
    if: github.ref_type == 'tag'
    needs: [test, build]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      id-token: write
      attestations: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          path: parts
      - name: Join the parts
        run: |
          mkdir dist
          sort --key 2 parts/*/SHA256SUMS >dist/SHA256SUMS
          rm parts/*/SHA256SUMS
          mv parts/*/* dist
          cd dist
          sha256sum --check --strict SHA256SUMS
      - name: Sign with the identity of this workflow
        id: sign
        uses: actions/attest-build-provenance@v3
        with:
          subject-path: dist/*
      - name: Publish
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
          SIGNATURE: ${{ steps.sign.outputs.bundle-path }}
        run: |
          cp "$SIGNATURE" "dist/holdfast-${TAG#v}.sigstore.json"
          gh release create "$TAG" dist/* --verify-tag --title "Holdfast ${TAG#v}" \
            --notes "See the [changelog]($GITHUB_SERVER_URL/$GH_REPO/blob/$TAG/CHANGELOG.md)."
