#!/bin/sh
# A broadcast node that sends each value only once, from n0 to n1 or from n1 to n0.

# Sets $value to the string or the number that the current line has under the key $1.
field() {
    value=${line#*\""$1"\":}
    value=${value%%[,\}]*}
}

send() {
    echo "{\"src\":$node,\"dest\":$1,\"body\":{$2}}"
}

values=
while read -r line; do
    field dest && node=$value
    field src && client=$value
    field msg_id && reply="\"in_reply_to\":$value"
    field message
    case $line in
    *'"init"'*)
        echo started | tee note.txt "$GLOOMERS_NODE_DIR/state" >&2
        send "$client" "\"type\":\"init_ok\",$reply"
        ;;
    *'"topology"'*) send "$client" "\"type\":\"topology_ok\",$reply" ;;
    *'"read"'*) send "$client" "\"type\":\"read_ok\",$reply,\"messages\":[${values#,}]" ;;
    *'"news"'*) values=$values,$value ;;
    *'"broadcast"'*)
        values=$values,$value
        [ "$node" = '"n0"' ] && peer='"n1"' || peer='"n0"'
        send "$peer" "\"type\":\"news\",\"message\":$value"
        send "$client" "\"type\":\"broadcast_ok\",$reply"
        ;;
    esac
done
