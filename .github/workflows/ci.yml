name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  linux:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container:
      image: python:3.11-bookworm # tests/install.sh installs Debian's packages.
      options: --init --privileged # Some tests create namespaces and mounts.
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # CI runs earlier releases, and needs the changes since the last one.
      - uses: actions/setup-node@v5
        with:
          node-version: 22
      - uses: mamba-org/setup-micromamba@v3
      - run: git config --global --add safe.directory "$PWD"
      - run: bash .ci/run

  macos:
    runs-on: macos-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - uses: actions/setup-python@v6
        with:
          python-version: "3.13"
      - run: |
          bin/cluster up
          bin/cluster set greeting hello
          bin/cluster kill leader
          test "$(bin/cluster get greeting)" = hello
          bin/cluster start
          bin/cluster down
          bin/cluster demo
      - run: bin/test

  windows-client:
    runs-on: windows-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version: "3.13"
      - uses: Vampire/setup-wsl@v6
        with:
          distribution: Ubuntu-24.04
          additional-packages: python3-venv
      - run: pip install ".[cluster,testing]"
      # One step, because WSL stops when its last shell has ended.
      - name: Run the clients on Windows against a cluster in WSL
        shell: wsl-bash {0}
        env:
          RAFTCACHE_ENDPOINTS: 127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403
        run: |
          python3 -m venv ~/venv
          ~/venv/bin/pip install ".[cluster]"
          (cd ~ && venv/bin/raftcache init && venv/bin/raftcache up)
          python.exe tests/windows/check.py
