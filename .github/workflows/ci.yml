name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # .ci/run installs Debian's packages with apt-get, so it needs Debian and root.
    container:
      image: node:24-bookworm
      # Some tests create namespaces and mount file systems. --init reaps the processes that they kill.
      options: --init --privileged
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      # The checkout belongs to another user than root, and .ci/run calls git.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: npm install --global npm@11.19.1
      - run: bash .ci/run

  # A job of its own, so that it adds nothing to the time of .ci/run.
  site:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    container: node:24-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: npm install --global npm@11.19.1
      - run: npm ci && npm run docs:build
