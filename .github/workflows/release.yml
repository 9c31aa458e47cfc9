name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04, parts: tarball deb wheel image clients compose chart }
          - { architecture: arm64, runner: ubuntu-24.04-arm, parts: tarball deb wheel image }
    runs-on: ${{ matrix.runner }}
    container:
      image: swift:6.3.1-bookworm
      options: --init --privileged # Tests start and kill processes, and mount small disks.
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - name: Install Python, and a client for the runner's Docker engine
        run: |
          apt-get update && apt-get install -y --no-install-recommends ca-certificates curl python3
          curl -fsSL https://download.docker.com/linux/debian/gpg -o /usr/share/keyrings/docker.asc
          echo 'deb [signed-by=/usr/share/keyrings/docker.asc] https://download.docker.com/linux/debian bookworm stable' >/etc/apt/sources.list.d/docker.list
          apt-get update && apt-get install -y --no-install-recommends docker-ce-cli docker-buildx-plugin
      - name: Build
        run: cluster/release --out dist ${{ matrix.parts }}
      - name: Check that the tag is the version
        run: test "$(.build/release/tidings --version)" = "tidings ${GITHUB_REF_NAME#v}"
      - name: Run the tests with real processes
        run: Tests/Long/nightly system
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: ${{ matrix.architecture }}
          path: dist
          if-no-files-found: error

  draft:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      id-token: write
      attestations: write
    steps:
      - uses: actions/download-artifact@37930b1c2abaa49bbe596cd826c3c89aef350131 # v7.0.0
      - uses: actions/attest-build-provenance@977bb373ede98d70efdf65b84cb5f73e068dcc2a # v3.0.0
        with:
          subject-path: "*/tidings*"
      - name: Attach the files to a draft release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          sort -k 2 amd64/SHA256SUMS arm64/SHA256SUMS >SHA256SUMS
          rm amd64/SHA256SUMS arm64/SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --draft --verify-tag --title "Tidings ${GITHUB_REF_NAME#v}" SHA256SUMS amd64/* arm64/*
