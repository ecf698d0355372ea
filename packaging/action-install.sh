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
cargo install --locked --path . --bin gloomers --root ~/.local
