name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/ci.yml

  build:
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04, steps: "" }
          - { architecture: arm64, runner: ubuntu-24.04-arm, steps: protocols samples install }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - name: Check that the tag is the version
        run: 'grep -Fx "appVersion: ${GITHUB_REF_NAME#v}" cluster/chart/Chart.yaml'
      - run: .github/in-debian Tests/gate ${{ matrix.steps }}
      - name: Keep the summary and the logs
        if: always()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: gate-${{ matrix.architecture }}
          path: |
            .build/gate/summary.txt
            .build/gate/*.log
          include-hidden-files: true # .build counts as hidden.
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: ${{ matrix.architecture }}
          path: .build/gate/dist
          include-hidden-files: true
          if-no-files-found: error

  draft:
    needs: [test, build]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      id-token: write
      attestations: write
    steps:
      - uses: actions/download-artifact@37930b1c2abaa49bbe596cd826c3c89aef350131 # v7.0.0
      - name: Take only the files with a program from arm64
        run: |
          mkdir dist && cp amd64/tidings* arm64/*arm64* arm64/*aarch64* dist
          cd dist && sha256sum tidings* >SHA256SUMS
      - uses: actions/attest-build-provenance@977bb373ede98d70efdf65b84cb5f73e068dcc2a # v3.0.0
        with:
          subject-path: dist/tidings*
      - name: Attach the files to a draft release
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --draft --verify-tag --title "Tidings ${GITHUB_REF_NAME#v}" dist/*
