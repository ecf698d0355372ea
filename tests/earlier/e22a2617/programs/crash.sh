#!/bin/sh
# A node that starts, and then prints $1 on stderr and exits.

read -r line
client=${line#*\"src\":}
echo "{\"src\":\"n0\",\"dest\":${client%%[,\}]*},\"body\":{\"type\":\"init_ok\",\"in_reply_to\":1}}"
read -r line
printf '%b\n' "$1" >&2
exit 1
