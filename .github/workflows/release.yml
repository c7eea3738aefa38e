# Builds and checks the packages of a tag such as v0.9.0, and attaches them to a release. The checksums are not signed.
# This file has been checked with actionlint, but has never run on GitHub.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    # The packages are tested with systemd and Docker, as in ci.yml.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --cgroupns=host
      volumes:
        - /var/lib/docker
    env:
      # The release is built in this checkout, with the programs that .ci/run installs there.
      VILLEIN_CI_CACHE: ""
    steps:
      - uses: actions/checkout@v4
        with:
          # The tests build the latest release.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Compare the tag with the version
        run: |
          version=$(cargo pkgid --package villein-cli | sed 's/.*[#@]//')
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "The tag is $GITHUB_REF_NAME, but Cargo.toml has the version $version." >&2
            exit 1
          fi
          echo "VERSION=$version" >>"$GITHUB_ENV"
      - run: .ci/prepare-container
      - run: .ci/run --full
      - run: cargo install --locked cargo-cyclonedx@0.5.10
      - run: VILLEIN_MDBOOK=$PWD/target/mdbook/bin/mdbook cargo xtask release
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: target/villein-${{ env.VERSION }}/
          if-no-files-found: error

  # Only this job may write, and it runs none of the repository's code.
  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: release
      - run: sha256sum --check --strict SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --verify-tag --title "Villein ${GITHUB_REF_NAME#v}" --notes "The changes are in CHANGELOG.md." ./*
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
