#!/bin/sh
# Installs the latest gloomers release on Linux or macOS, under $GLOOMERS_PREFIX or ~/.local.
#
# To install another release, set GLOOMERS_RELEASE to the URL of its files. packaging/release fills in `repository` in
# the published copy of this script.
set -eu

repository=
release=${GLOOMERS_RELEASE:-$repository/releases/latest/download}
prefix=${GLOOMERS_PREFIX:-$HOME/.local}
case $prefix in
/*) ;;
*) prefix=$PWD/$prefix ;;
esac

fail() {
    echo "gloomers was not installed: $*" >&2
    exit 1
}

[ -n "${GLOOMERS_RELEASE:-$repository}" ] || fail "set GLOOMERS_RELEASE to the URL of a release's files"
case $(uname -m) in
x86_64 | amd64) arch=x86_64 ;;
aarch64 | arm64) arch=aarch64 ;;
*) fail "there is no package for the $(uname -m) architecture; with Rust, run: cargo install gossip-gloomers --bin gloomers" ;;
esac
case $(uname -s) in
Linux)
    # musl's ldd mentions musl in its version output.
    if ldd --version 2>&1 | grep -qi musl; then system=unknown-linux-musl; else system=unknown-linux-gnu; fi
    ;;
Darwin) system=apple-darwin ;;
*) fail "there is no package for $(uname -s); with Rust, run: cargo install gossip-gloomers --bin gloomers" ;;
esac
name=gloomers-$arch-$system

command -v curl >/dev/null || fail "this script needs curl"
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
for file in "$name.tar.gz" "$name.tar.gz.sha256"; do
    curl -sSfL -o "$folder/$file" "$release/$file" || fail "cannot download $release/$file"
done
cd "$folder"
if command -v sha256sum >/dev/null; then
    sha256sum -c "$name.tar.gz.sha256" >/dev/null || fail "the archive is damaged: its checksum does not match"
else
    shasum -a 256 -c "$name.tar.gz.sha256" >/dev/null || fail "the archive is damaged: its checksum does not match"
fi
tar -xzf "$name.tar.gz"
mkdir -p "$prefix/bin" "$prefix/share"
# Copy and then rename, so that a running gloomers binary is not overwritten in place.
cp "$name/bin/gloomers" "$prefix/bin/gloomers.$$" || fail "cannot write to $prefix/bin; set GLOOMERS_PREFIX"
mv "$prefix/bin/gloomers.$$" "$prefix/bin/gloomers"
cp -R "$name/share/." "$prefix/share/"
echo "installed $("$prefix/bin/gloomers" --version) in $prefix/bin"
case :$PATH: in
*:"$prefix/bin":*) ;;
*) echo "Add it to your PATH: export PATH=\"$prefix/bin:\$PATH\"" ;;
esac
