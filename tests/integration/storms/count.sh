#!/bin/bash
# count.sh ROOT HOST TARGET: a work_command that suffers the faults that `real_storm.py` names in files.
faults=$1/faults/$2
stuck=$(cat "$1"/faults/*/stuck-jobs."$3" 2>/dev/null | head -n 1)
count=$(($(ls "$1/new/$3" | wc -l) + ${stuck:-0}))
[ ! -e "$faults/silent-queue.$3" ] || exec sleep 600
[ ! -e "$faults/slow-queue.$3" ] || sleep $((RANDOM % 2 * (RANDOM % 10)))
[ ! -e "$faults/failing-queue.$3" ] || exit 1
[ ! -e "$faults/counts-zero.$3" ] || count=0
echo "$count"
