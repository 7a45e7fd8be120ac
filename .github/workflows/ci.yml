# Tests each change, and publishes a release for each tag. The logic is in the scripts of deploy/,
# which also run on a developer's machine. deploy/README.md lists the settings that this needs.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  # New advisories appear without a commit.
  schedule:
    - cron: "17 5 * * 1"

permissions:
  contents: read

jobs:
  tests:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # The tests use Debian's packages. Simulated hosts need privileges, and a volume for their disks.
    container:
      image: debian:bookworm
      options: --privileged --init
      volumes: [/var/tmp]
    steps:
      - run: apt-get update && apt-get install --yes --no-install-recommends ca-certificates git
      - uses: actions/checkout@v5
      - run: .ci/run

  arm-tests:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    strategy:
      matrix:
        architecture: [arm64, armhf]
    env:
      ARCHITECTURE: ${{ matrix.architecture }}
    steps:
      - uses: actions/checkout@v5
      - run: sudo apt-get update && sudo apt-get install --yes qemu-user "libc6-$ARCHITECTURE-cross"
      - run: deploy/cross-build --test "$ARCHITECTURE"

  macos-client:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - run: deploy/cross-build macos-arm64

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - run: deploy/rust
      - run: cargo install --locked cargo-deny
      - run: cargo deny check advisories

  # The build runs code of dependencies, which could read all secrets of its job, also those of
  # later steps. So it has a machine of its own, without the key and without permission to publish.
  build:
    if: github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
      - run: deploy/release --only build "$GITHUB_REF_NAME"
      - run: deploy/book
      - uses: actions/upload-artifact@v4
        with:
          name: programs
          path: |
            target/programs
            target/help
            target/book

  release:
    needs: [tests, arm-tests, advisories, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    concurrency: release
    permissions:
      contents: write
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.pages.outputs.base_url }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false

      # The download address is that of this repository's site, so a fork publishes its own.
      - id: pages
        uses: actions/configure-pages@v5

      - uses: actions/download-artifact@v5
        with:
          name: programs
          path: target

      - name: Make the release
        env:
          # `base_url` begins with http: unless the site enforces HTTPS.
          ADDRESS: https://${{ steps.pages.outputs.host }}${{ steps.pages.outputs.base_path }}
          KEY: ${{ secrets.RELEASE_KEY }}
        run: deploy/release --only pack --address "$ADDRESS" --key <(printenv KEY) "$GITHUB_REF_NAME"

      # The site has only the newest version, so the page of releases keeps the older ones.
      - name: Publish to Releases
        env:
          GH_TOKEN: ${{ github.token }}
        working-directory: target/packages
        # The release exists already if a later step has failed, and the job runs again.
        run: |
          gh release view "$GITHUB_REF_NAME" >/dev/null 2>&1 ||
            gh release create "$GITHUB_REF_NAME" --verify-tag --notes-file RELEASE-NOTES.md
          gh release upload --clobber "$GITHUB_REF_NAME" \
            ./*.deb ./*.tar.gz SHA256SUMS SHA256SUMS.asc install.sh skep.asc

      - run: mv target/book target/packages/book
      - uses: actions/upload-pages-artifact@v4
        with:
          path: target/packages
      - name: Publish to Pages
        uses: actions/deploy-pages@v4
