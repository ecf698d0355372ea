#!/bin/sh
# Stands in for gh, npm or cargo, depending on the name that it is called by. The registry is the folder `registry`.
# The file `steps` holds the number of steps that succeed before the connection is lost.
set -eu

fail() {
    echo "$*" >&2
    exit 1
}

step() {
    read -r left <steps
    echo $((left - 1)) >steps
    [ "$left" != 0 ] || fail "the connection was lost"
}

# Records a change that can be made only once. The reply can be lost afterwards.
publish() {
    [ ! -e "registry/$1" ] || fail "$1 already exists"
    : >"registry/$1"
    echo "$1" >>registry/log
    step
}

step
case "${0##*/} $*" in
'gh release view v1.2.3 --json isDraft,assets')
    [ -e registry/draft ] || fail "release not found"
    assets=
    for file in registry/assets/*; do
        [ -s "$file" ] && state=uploaded || state=starter
        [ ! -e "$file" ] || assets="$assets,{\"name\":\"${file##*/}\",\"state\":\"$state\"}"
    done
    [ -e registry/release ] && is_draft=false || is_draft=true
    echo "{\"isDraft\":$is_draft,\"assets\":[${assets#,}]}"
    ;;
'gh release create v1.2.3 --draft '*) publish draft ;;
'gh release upload v1.2.3 --clobber '*)
    [ -e registry/draft ] || fail "release not found"
    : >"registry/assets/${5##*/}"
    step
    cp "$5" registry/assets/
    ;;
'gh release edit v1.2.3 --draft=false') publish release ;;
'npm view '*'@1.2.3 version')
    name=${2%@*}
    [ "$name" = gloomers ] || name=gloomers-${name#@gloomers/}
    [ -e "registry/$name" ] || fail "npm error code E404"
    echo 1.2.3
    ;;
'npm publish --access public /'*)
    name=${4##*/}
    publish "${name%-1.2.3.tgz}"
    ;;
'cargo metadata '*)
    echo '{"packages": [
        {"name": "runtime", "version": "1.2.3", "publish": null},
        {"name": "benches", "version": "0.0.0", "publish": []},
        {"name": "root", "version": "1.2.3", "publish": null}]}'
    ;;
'cargo info '*'@1.2.3 --registry crates-io')
    [ -e "registry/${2%@*}" ] || fail "error: could not find \`$2\` in registry"
    echo "version: 1.2.3"
    ;;
'cargo publish --locked --package='*)
    shift 2
    for option; do publish "${option#--package=}"; done
    ;;
'cargo install '*' --root '*)
    for root; do :; done
    mkdir -p "$root/bin"
    printf '#!/bin/sh\n' >"$root/bin/gloomers"
    chmod +x "$root/bin/gloomers"
    echo compiled
    ;;
*) fail "unexpected command: $0 $*" ;;
esac
