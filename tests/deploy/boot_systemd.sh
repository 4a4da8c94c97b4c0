#!/bin/sh
# Boots systemd with no units in a root made for it: boot_systemd.sh EMPTY_FOLDER [SOURCE TARGET]...
# It must be the first process of new namespaces. Of this machine it sees /usr and each SOURCE, all read-only.
set -eu
[ $$ = 1 ]
mount -t tmpfs -o mode=755 root "$1"
cd "$1"
shift

share() { mkdir -p ".$2" && mount --bind -o ro "$1" ".$2"; }

mkdir -p dev etc/pam.d etc/systemd/system home proc root run sys var/lib var/log
mkdir -m 1777 tmp var/tmp
share /usr /usr
for folder in bin sbin lib lib64; do ln -s "usr/$folder" .; done
while [ $# -gt 0 ]; do
    share "$1" "$2"
    shift 2
done

mount -t proc proc proc
share proc/sys /proc/sys
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t tmpfs -o mode=755 dev dev
cp -a /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty dev/
ln -s pts/ptmx dev/ptmx
mkdir dev/pts
mount -t devpts -o newinstance devpts dev/pts
touch dev/console etc/machine-id

echo root:x:0:0::/root:/bin/sh >etc/passwd
echo root:x:0: >etc/group
printf 'auth sufficient pam_rootok.so\nsession required pam_permit.so\n' >etc/pam.d/runuser

for folder in system system-generators; do mount -t tmpfs empty "usr/lib/systemd/$folder"; done
for target in sysinit basic multi-user; do echo '[Unit]' >"usr/lib/systemd/system/$target.target"; done
mkdir etc/systemd/system/service.d
printf '[Service]\nStandardOutput=append:/var/log/services\n' >etc/systemd/system/service.d/log.conf

mkdir old
pivot_root . old
umount --lazy /old
exec setpriv --bounding-set -sys_time,-sys_module,-sys_boot,-sys_rawio \
    env -i container=test /usr/lib/systemd/systemd --unit=multi-user.target --log-target=console
