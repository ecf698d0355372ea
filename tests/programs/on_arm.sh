#!/bin/busybox sh
# The first process of the machine that .ci/arm emulates, which has no compiler: claims of tests/programs, for programs
# that were built for it.
# shellcheck shell=sh
/bin/busybox --install -s
mount -t proc proc /proc
mount -t devtmpfs dev /dev
ip link set lo up
export PATH=/programs:/bin:/usr/bin:/sbin
cd /tmp || exit
log=store/latest/node-logs/n0.log
passed=0 failed=0

run() { gloomers test --virtual-time --quiet --seed 1 --experiments 0 --init-timeout 60 --bin "$@"; }
before_echo() { run "/programs/$1" -w echo --node-count 1 --time-limit 2 --jitter none -- /programs/node_echo; }
broadcast() { run "$@" -w broadcast --node-count 3 --time-limit 5 --nemesis partition --nemesis-interval 2; }
ids() { run /programs/stored_ids -w unique-ids --node-count 1 --nemesis kill --nemesis-interval 3 --power-loss -- "$1"; }

calls_take_their_time() { before_echo calls && ! grep FAILED $log && grep 'all claims made' $log; }
is_told_as_in_real_time() { "$1" 2>real && before_echo "$1" && diff real $log; }
is_repeatable() { broadcast "/programs/$1" --check-determinism; }
# Under emulation, an interpreter may compute for so long that it is interrupted.
is_valid() { broadcast "/programs/$1"; }
nodes_connect() { run /programs/peers.py -w echo --node-count 2 --time-limit 5 --latency 10 && grep 'returns 0' $log; }
only_synced_writes_last() { ids fdatasync && ids never | grep 'more than once'; }

claim() {
    if "$@" >printed 2>&1; then
        passed=$((passed + 1)) && echo "test $* ... ok"
    else
        failed=$((failed + 1)) && echo "test $* ... FAILED" && cat printed
    fi
}

claim calls_take_their_time
claim is_told_as_in_real_time kernel
claim is_told_as_in_real_time sockets
claim is_repeatable broadcast
claim is_repeatable node-go
claim is_valid node_threads.py
claim nodes_connect
claim only_synced_writes_last
echo "$passed passed, $failed failed"
poweroff -f
