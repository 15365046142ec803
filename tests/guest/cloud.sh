#!/bin/sh
# Turns a Debian tree into a bootable raw disk: cloud.sh TREE DISK. Run it in a mount namespace of its own.
set -eu
tree=${1:?} disk=${2:?}

# Remove what the tree has taken from this host, and what each machine makes for itself.
cd "$tree/etc"
rm -f hostname resolv.conf ssh/ssh_host_* ../var/lib/dbus/machine-id
: >machine-id
ln -s /run/systemd/resolve/resolv.conf resolv.conf
echo '127.0.0.1 localhost' >hosts
echo 'LANG=C.UTF-8' >default/locale
echo 'LABEL=root / ext4 defaults 0 1' >fstab
# GRUB would otherwise name the loop device as the root.
printf 'GRUB_TIMEOUT=0\nGRUB_DEVICE=LABEL=root\nGRUB_DISABLE_LINUX_UUID=true\n' >>default/grub
chroot "$tree" systemctl enable systemd-networkd.service

truncate --size=2G "$disk"
echo 'type=linux, bootable' | chroot "$tree" sh -c 'mount -t proc proc /proc; sfdisk --quiet /proc/self/fd/3' 3<>"$disk"
umount "$tree/proc"
loop=$(losetup --show --find --partscan "$disk")
trap 'losetup --detach "$loop"' EXIT
partx --update "$loop"
mkfs.ext4 -q -L root -d "$tree" "${loop}p1"
mount "${loop}p1" "$tree"
mount --bind /dev "$tree/dev"
mount -t proc proc "$tree/proc"
mount -t sysfs sysfs "$tree/sys"
chroot "$tree" grub-install --target=i386-pc --modules=part_msdos "$loop"
chroot "$tree" update-grub
umount --recursive "$tree"
