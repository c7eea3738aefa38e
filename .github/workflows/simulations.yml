# Runs random worlds with a new seed every night. This file has been checked with actionlint, but has never run on GitHub.
name: Simulations

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  worlds:
    runs-on: ubuntu-24.04
    timeout-minutes: 330
    container:
      image: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      # The build and the last batch come on top of these minutes.
      - run: cargo xtask campaign 270 "$SEED"
        env:
          SEED: ${{ github.sha }}-${{ github.run_id }}
      - if: ${{ !cancelled() }}
        uses: actions/upload-artifact@v4
        with:
          name: failing-worlds
          path: target/campaign
          if-no-files-found: ignore
