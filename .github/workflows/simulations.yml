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
    timeout-minutes: 90
    container:
      image: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      # A failing world prints the command that repeats it.
      - run: cargo xtask ci worlds
        env:
          CARGO_INCREMENTAL: 0
          VILLEIN_WORLDS_SEED: ${{ github.sha }}-${{ github.run_id }}
