# Checks that must pass before a merge. Most of them are in .ci/run.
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
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Allow user namespaces
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: .ci/run
        env:
          MAY_LACK: root
  macos:
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: .ci/suite
        env:
          MAY_LACK: namespaces ptrace strace
  # Tests the container in docs/ci.md on ARM, the architecture of most Macs.
  arm:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Allow user namespaces
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - uses: actions/setup-node@8fccf151e3ba8038c300f83b40c8fd1e94f9c5ce # v7.2.0
        with:
          node-version: 26
          package-manager-cache: false
      - run: .ci/suite programs guide
        env:
          MAY_LACK: etcd python3-redis redis-server root
      - run: docker build --tag gloomers --file packaging/Dockerfile .
      - name: Start the image's binary on Debian 12
        run: |
          docker build - <<'DOCKERFILE'
          FROM debian:bookworm-slim
          COPY --from=gloomers /usr/local/bin/gloomers /usr/local/bin/
          RUN gloomers --version
          DOCKERFILE
      - run: |
          CGO_ENABLED=0 go build -o target/container/node tests/programs/node.go
          cd target/container
          docker run --rm --security-opt seccomp=unconfined --volume "$PWD:/work" gloomers \
            test -w broadcast --bin ./node --virtual-time --check-determinism --time-limit 5
  # The next two jobs are not in .ci/run: one compiles six targets, and the other needs a tool that is slow to build.
  release-targets:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: .ci/platforms
  dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: cargo install cargo-deny --locked
      - run: cargo deny check
