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
is_repeatable() { name=$1 && shift && broadcast "/programs/$name" --check-determinism "$@"; }
# Under emulation, an interpreter may compute for so long that it is interrupted.
is_valid() { broadcast "/programs/$1"; }
nodes_connect() { run /programs/peers.py -w echo --node-count 2 --time-limit 5 --latency 10 && grep 'returns 0' $log; }
only_synced_writes_last() { ids fdatasync && ids never | grep 'more than once'; }

fails() { "$@"; [ $? -eq 1 ]; }

# These three claims follow a user from a failure to its fix.
a_minimal_test_has_a_source_line() {
    line=$(grep -n '// lies' /programs/buggy.go | cut -d: -f1)
    fails gloomers test -w echo --virtual-time --seed 1 --node-count 2 --time-limit 3 --bin /programs/buggy-go -- lies >report
    status=$?
    cat report
    [ $status -eq 0 ] && grep 'minimal test' report && grep "node.go:$line" report && grep '// lies' report &&
        cp store/latest/regression.toml saved.toml
}
regress_fails_on_the_bug() { fails gloomers regress saved.toml --bin /programs/buggy-go -- lies; }
regress_passes_on_the_fix() { gloomers regress saved.toml --bin /programs/fixed-go -- lies; }

racy_ids() { run /programs/unlocked_ids -w unique-ids --node-count 1 --concurrency 8 --rate 1000 --time-limit 1 "$@"; }
four_processors_expose_a_missing_lock() {
    for seed in $(seq 20); do
        racy_ids --seed "$seed" --processors 4 | grep 'more than once' || continue
        racy_ids --seed "$seed" --processors 1 && racy_ids --seed "$seed" --processors 4 -- lock
        return
    done
    return 1
}
go_collects_garbage_on_four_processors() {
    run /programs/garbage-go -w echo --node-count 1 --rate 30 --time-limit 1 --processors 4 --check-determinism
}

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
claim a_minimal_test_has_a_source_line
claim regress_fails_on_the_bug
claim regress_passes_on_the_fix
claim four_processors_expose_a_missing_lock
claim is_repeatable node-go --processors 4
claim go_collects_garbage_on_four_processors
echo "$passed passed, $failed failed"
poweroff -f
