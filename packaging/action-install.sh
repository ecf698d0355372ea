#!/usr/bin/env bash
# Installs gloomers under ~/.local for the GitHub action. Downloads release $VERSION if that is set. Otherwise the
# binary matches the sources of this checkout, and comes from the cache, from a release or from a new build.
#
#   action-install.sh describe-cache    prints the step outputs `key` and `path` for GitHub's cache
#   action-install.sh                   installs gloomers, and sets the step output `built` if there is a build to cache
set -euo pipefail
cd "$(dirname "$0")/.."

digest=$(packaging/source-digest)
# A binary may not start with an older glibc than it was linked against.
libc=$(getconf GNU_LIBC_VERSION 2>/dev/null) || libc=other
key=gloomers-$(uname -s)-$(uname -m)-${libc// /-}-$digest
cache=${RUNNER_TEMP:-$HOME/.cache}/$key
if [[ ${1:-} == describe-cache ]]; then
    printf 'key=%s\npath=%s\n' "$key" "$cache"
    exit
fi

if [[ -n ${VERSION:-} ]]; then
    repository=$(packaging/repository)
    GLOOMERS_RELEASE=$repository/releases/download/$VERSION exec sh packaging/install.sh
fi

# The commits after a release still have its version in Cargo.toml, so the version alone does not identify the sources.
install_matching_release() {
    local repository release
    repository=$(packaging/repository) || return
    release=$repository/releases/download/v$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
    [[ $(curl -sfL "$release/source-digest.txt") == "$digest" ]] || return
    GLOOMERS_RELEASE=$release sh packaging/install.sh
}

if ! "$cache/bin/gloomers" --version 2>/dev/null; then
    if install_matching_release; then exit; fi
    echo "Found no release with the sources of this commit; building gloomers"
    # The reusable workflow puts this checkout inside the caller's. Build a copy, so that the caller's
    # rust-toolchain.toml and .cargo/config.toml do not apply.
    copy=$(mktemp -d)
    trap 'rm -rf "$copy"' EXIT
    tar -cf - --exclude ./target --exclude ./.git . | tar -xf - -C "$copy"
    cd "$copy"
    cargo install --locked --force --path . --bin gloomers --root "$cache"
    echo built=true >>"${GITHUB_OUTPUT:-/dev/null}"
fi
mkdir -p ~/.local/bin
# Copy and then rename, because another job on this machine may be running the binary.
cp "$cache/bin/gloomers" ~/.local/bin/gloomers.$$
mv ~/.local/bin/gloomers.$$ ~/.local/bin/gloomers
