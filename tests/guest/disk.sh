#!/bin/busybox sh
# The first program of the guest with systemd: finds its disk, and leaves the rest to what is installed there.
export PATH=/bin
/bin/busybox --install -s /bin
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
for module in $(cat /modules/order); do insmod "/modules/$module" || echo "no $module"; done
mkdir /new
disk=/dev/vda
[ -e /dev/vda2 ] && disk=/dev/vda2
mount -t ext4 $disk /new
for place in dev proc sys; do mount --move "/$place" "/new/$place"; done
exec switch_root /new /sbin/init
