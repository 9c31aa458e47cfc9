name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule: # The clients from Debian and PyPI change without a commit.
    - cron: "17 1 * * *"
  workflow_call:

permissions:
  contents: read

# A new push to a pull request cancels the run of the previous one.
concurrency:
  group: ${{ github.workflow }}-${{ github.event.pull_request.number || github.sha }}
  cancel-in-progress: true

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    container:
      image: swift:6.3.1-bookworm
      options: --init --privileged # Tests start and kill processes, and mount small disks.
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - name: Install micromamba, with which cluster/maintainers/tool fetches formatters and compilers
        run: |
          apt-get update && apt-get install -y --no-install-recommends ca-certificates curl
          platform=linux-$(uname -m | sed s/x86_//)
          curl -fsSL -o /usr/local/bin/micromamba "https://github.com/mamba-org/micromamba-releases/releases/download/2.7.0-0/micromamba-$platform"
          chmod +x /usr/local/bin/micromamba
      - name: Check the format, and run the tests
        run: .ci/run
      - name: Keep the test logs
        if: always()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: test-logs-${{ matrix.runner }}
          path: .build/test-logs
          include-hidden-files: true # .build counts as hidden.
          if-no-files-found: ignore
          retention-days: 14
