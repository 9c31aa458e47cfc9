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
    # The files run on the glibc with which they were built, and on later ones.
    container: swift:6.3-bookworm
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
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
      - name: Check that the tag is the version, and that a node delivers a message
        run: |
          tar -xzf dist/tidings-*-linux-*.tar.gz -C /usr/local --strip-components=1
          test "$(tidings --version)" = "tidings ${GITHUB_REF_NAME#v}"
          tidings serve &
          tidings status --wait 30s
          tidings pub release works
          test "$(tidings sub release --since earliest -n 1)" = works
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.architecture }}
          path: dist
          if-no-files-found: error

  draft:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
      - name: Attach the files to a draft release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          sort -k 2 amd64/SHA256SUMS arm64/SHA256SUMS >SHA256SUMS
          rm amd64/SHA256SUMS arm64/SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --draft --verify-tag --title "Tidings ${GITHUB_REF_NAME#v}" SHA256SUMS amd64/* arm64/*
