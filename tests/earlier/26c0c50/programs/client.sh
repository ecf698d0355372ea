#!/bin/sh
# A client that reports one operation in each turn. Its assertion has the condition $1, which is true by default.

place='"location":{"file":"client.sh","begin_line":1}'
fields="\"assert_type\":\"always\",\"must_hit\":true,\"hit\":true,\"message\":\"the door is shut\",$place"
while read -r line; do
    case $line in
    *'"setup"'*) ;;
    *)
        echo '{"type":"invoke","f":"knock","value":1}'
        read -r line
        echo "{\"antithesis_assert\":{$fields,\"condition\":${1:-true}}}" >>"${ANTITHESIS_SDK_LOCAL_OUTPUT:-/dev/null}"
        echo '{"type":"ok","f":"knock"}'
        ;;
    esac
    echo '{"type":"done"}'
done
