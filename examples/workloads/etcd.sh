#!/bin/sh
# Runs a member of etcd, for `--server` with `--peer '$NODE=http://$NODE:2380'`.
# After its first start, a member joins the existing cluster. The marker is in /tmp, so that it outlives a wiped disk.
state=new
[ -e "/tmp/$NODE.started" ] && state=existing
: >"/tmp/$NODE.started"
exec "${ETCD:-etcd}" --name "$NODE" --data-dir etcd --logger zap --log-level warn \
    --listen-peer-urls http://0.0.0.0:2380 --initial-advertise-peer-urls "http://$NODE:2380" \
    --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls "http://$NODE:2379" \
    --initial-cluster "$PEERS" --initial-cluster-state "$state"
