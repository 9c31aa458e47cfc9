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
        steps: [tests, seeds, bugs, threads, fuzz, costs sizing crowd, system scenarios runs recipes dashboard databases s3 chart, install upgrade compose]
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
          fetch-depth: 0 # For the tag of the previous release.
      - name: Build a Debian with the tools
        run: docker build --tag nightly - <.github/nightly.Dockerfile
      # The runner's Docker engine starts the containers of the checks. So paths and ports must mean the same inside and outside.
      - name: Run the steps
        run: >-
          docker run --rm --init --privileged --network host --volume /var/run/docker.sock:/var/run/docker.sock --volume /tmp:/tmp
          --volume "$PWD:$PWD" --workdir "$PWD" nightly Tests/Long/nightly ${{ matrix.steps }}
      - name: Keep the logs, and the inputs that crash a fuzzer
        if: failure()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: ${{ matrix.steps }}
          path: |
            .build/nightly/*.log
            .build/test-logs
            .build/scenarios
            .build/fuzz/crashes
          include-hidden-files: true # .build counts as hidden.
          retention-days: 14

  # GitHub's runners lack cgroup v1. Set the repository's variable KUBERNETES_RUNNER to the label of a runner that has it.
  kubernetes:
    if: vars.KUBERNETES_RUNNER
    runs-on: ${{ vars.KUBERNETES_RUNNER }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - run: Tests/Long/nightly kubernetes
