#!/bin/sh
# sweep.sh DIRECTORY CGROUP... removes them when its input ends, and so also if the trial is killed.
directory=$1
shift
read -r _

for cgroup; do
    for _ in $(seq 60); do
        [ -d "$cgroup" ] || break
        find "$cgroup" -depth -type d -delete 2>/dev/null || sleep 1  # its processes are still ending
    done
done
rm -rf --one-file-system "$directory"
