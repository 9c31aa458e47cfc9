name: Check

on:
  workflow_dispatch:
    inputs:
      names:
        description: The checks to run, such as "threads fuzz". Tests/check --help lists them.
        required: true

permissions:
  contents: read

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - run: .github/in-debian Tests/check $NAMES
        env:
          NAMES: ${{ inputs.names }}
      - name: Keep the logs, and the inputs that crash a fuzzer
        if: failure()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: logs
          path: |
            .build/check/*.log
            .build/kubernetes/*.log
            .build/fuzz/crashes
          include-hidden-files: true # .build counts as hidden.
          retention-days: 14
