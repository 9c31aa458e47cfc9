name: Nightly

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long:
    strategy:
      fail-fast: false
      matrix:
        steps: [seeds, checked swift-test, oracle postgres rules, bugs, arm64, mutants coverage, threads, fuzz bounds, costs sizing crowd returning bad-device attacks chat-users, system scenarios runs recipes dashboard databases drill chart, packages install rehearsal compose kubernetes, upgrade used old-compose old-chart]
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
          fetch-depth: 0 # For the tag of the previous release.
      - run: .github/in-debian Tests/check ${{ matrix.steps }}
      - name: Keep the logs, and the inputs that crash a fuzzer
        if: failure()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: ${{ matrix.steps }}
          path: |
            .build/nightly/*.log
            .build/kubernetes/*.log
            .build/scenarios
            .build/fuzz/crashes
          include-hidden-files: true # .build counts as hidden.
          retention-days: 14
