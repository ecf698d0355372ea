#!/bin/sh
# Runs PostgreSQL in the current folder, for `--server`. Arguments go to the server, such as --synchronous_commit=off.
set -eu
# Debian keeps PostgreSQL's programs outside PATH, in a folder per version.
for folder in /usr/lib/postgresql/*/bin; do PATH=$folder:$PATH; done

# PostgreSQL refuses to run as root.
if [ "$(id -u)" = 0 ]; then
    chown nobody .
    as_user="chroot --userspec=nobody --skip-chdir /"
fi

if [ ! -d data ]; then
    ${as_user:-} initdb --pgdata data --username postgres --auth trust --no-locale --wal-segsize 1 --no-sync
    echo 'host all all 10.0.0.0/8 trust' >>data/pg_hba.conf
    sync
fi
# A kill leaves the lock file behind, and its process ID may now belong to another process.
rm -f data/postmaster.pid
exec ${as_user:-} postgres -D data -h "$NODE" --unix_socket_directories= "$@"
