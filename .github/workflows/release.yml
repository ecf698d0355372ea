# Pushing a tag such as v1.2.3 builds the packages for every platform and publishes them to GitHub, crates.io, PyPI and
# npm. See .github/RELEASING.md.
name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read

jobs:
  build:
    strategy:
      matrix:
        include:
          - { target: x86_64-unknown-linux-gnu, runner: ubuntu-24.04 }
          - { target: x86_64-unknown-linux-musl, runner: ubuntu-24.04 }
          - { target: aarch64-unknown-linux-gnu, runner: ubuntu-24.04-arm }
          - { target: aarch64-unknown-linux-musl, runner: ubuntu-24.04-arm }
          - { target: x86_64-apple-darwin, runner: macos-15-intel }
          - { target: aarch64-apple-darwin, runner: macos-15 }
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Build
        env:
          TARGET: ${{ matrix.target }}
        run: |
          rustup target add "$TARGET"
          python3 -m venv "$RUNNER_TEMP/venv"
          # zig links against the oldest libc version that the wheel claims to support.
          "$RUNNER_TEMP/venv/bin/pip" install 'maturin[zig]>=1.9,<2'
          export PATH="$RUNNER_TEMP/venv/bin:$PATH"
          case $TARGET in
          *-gnu) MATURIN_ARGUMENTS='--zig --compatibility manylinux2014' packaging/build "$TARGET" ;;
          *-musl) MATURIN_ARGUMENTS='--zig --compatibility musllinux_1_2' packaging/build "$TARGET" ;;
          *) packaging/build "$TARGET" ;;
          esac
      - name: Test the packages
        env:
          TARGET: ${{ matrix.target }}
        run: |
          host=$(rustc -vV | sed -n 's/^host: //p')
          if [[ $TARGET == "$host" ]]; then packaging/try; fi
      - uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
        with:
          name: packages-${{ matrix.target }}
          path: |
            target/package/*.whl
            target/package/*.tgz
            target/package/*.tar.gz
            target/package/*.sha256

  publish:
    needs: build
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      contents: write # the GitHub release
      id-token: write # trusted publishing on crates.io, PyPI and npm
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          path: target/packages # git ignores target, and cargo publishes only a clean checkout
          merge-multiple: true
      - name: Prepare the release files
        env:
          TAG: ${{ github.ref_name }}
        run: |
          packaging/release "${TAG#v}" target/packages
          mkdir target/wheels && mv target/packages/*.whl target/wheels/
      - name: GitHub
        env:
          GH_TOKEN: ${{ github.token }}
          TAG: ${{ github.ref_name }}
        run: gh release create "$TAG" --verify-tag --generate-notes target/packages/{*.tar.gz,*.sha256,gloomers.rb,install.sh}
      - name: PyPI
        uses: pypa/gh-action-pypi-publish@dc37677b2e1c63e2034f94d8a5b11f265b73ba33 # v1.14.2
        with:
          packages-dir: target/wheels
      - name: npm
        run: | # zizmor: ignore[adhoc-packages] npm 11 is the first with trusted publishing
          npm install --global npm@11
          # Publish the platform packages first, because the main package depends on them.
          for package in ./target/packages/gloomers-*-*.tgz ./target/packages/gloomers-[0-9]*.tgz; do
            npm publish --access public "$package"
          done
      - name: crates.io
        env:
          CARGO_REGISTRY_TOKEN: ${{ secrets.CARGO_REGISTRY_TOKEN }} # zizmor: ignore[secrets-outside-env,use-trusted-publishing]
        run: cargo publish --locked
