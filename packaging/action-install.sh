#!/usr/bin/env bash
# Installs gloomers under ~/.local for the GitHub action. Downloads release $VERSION if that is set. Otherwise downloads
# the version of this checkout, or builds it from source if it has not been released.
set -euo pipefail
cd "$(dirname "$0")/.."
version=${VERSION:-v$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)}
if repository=$(packaging/repository) && GLOOMERS_RELEASE=$repository/releases/download/$version sh packaging/install.sh; then
    exit
fi
[[ -z ${VERSION:-} ]] || exit 1
echo "Release $version is not available; building it from source"
# The reusable workflow puts this checkout inside the caller's. Build a copy, so that the caller's rust-toolchain.toml
# and .cargo/config.toml do not apply.
copy=$(mktemp -d)
trap 'rm -rf "$copy"' EXIT
tar -cf - --exclude ./target --exclude ./.git . | tar -xf - -C "$copy"
cd "$copy"
cargo install --locked --path . --bin gloomers --root ~/.local
