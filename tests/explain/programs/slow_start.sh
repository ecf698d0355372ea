#!/bin/sh
# Usage: slow_start.sh FIRST LATER PROGRAM [ARGUMENT]...
#
# Opens a file many times before it runs the program, as the shim of a version manager does: FIRST times when the host
# starts, and LATER times when it restarts.

[ -e "$GLOOMERS_NODE_DIR/started" ] && opens=$2 || opens=$1
: >"$GLOOMERS_NODE_DIR/started"
shift 2
while [ $((opens -= 1)) -ge 0 ]; do
    : </dev/null
done
exec "$@"
