name: Search

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  search:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      # A runner has no saved progress, so each search begins at a random item.
      - run: .github/in-debian bash -c 'Tests/run unit && Tests/search --install 5h'
      - name: Keep the failures, with the commands that repeat them
        if: failure()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: failures
          path: |
            .build/search/progress.json
            .build/search/failures
          include-hidden-files: true # .build counts as hidden.
