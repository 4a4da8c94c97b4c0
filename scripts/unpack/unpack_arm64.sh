#!/bin/sh
# Unpacks conda-forge's Python for arm64, Debian's C library and an emulator into the given folder. `bin/python` starts it.
# apt keeps its lists in a temporary folder, so nothing is installed and no binfmt handler is registered.
set -eu
command -v apt-get micromamba >/dev/null
version=$(cat .python-version)
rm -rf "$1"
mkdir -p "$1/bin"
target=$(realpath "$1")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir -p lists/partial archives/partial
touch status

apt_for_arm() {
    apt-get -qq -o Dir::State="$work" -o Dir::State::status="$work/status" -o Dir::Cache="$work" \
        -o APT::Architecture=arm64 -o APT::Architectures=arm64 -o APT::Sandbox::User="$(id -un)" \
        -o Dir::Cache::pkgcache=pkgcache.bin -o Acquire::Languages=none -o Acquire::Retries=3 "$@"
}

apt_for_arm update
apt_for_arm install --download-only --no-install-recommends libstdc++6
for package in archives/*.deb; do dpkg -x "$package" "$target/root"; done
[ -e "$target/root/lib" ] || ln -s usr/lib "$target/root/lib"
micromamba create --quiet --yes --prefix "$target/python" --platform linux-aarch64 --channel conda-forge --no-pyc "python=$version"

# The emulator is for this machine, so it comes from the machine's own lists.
download() { apt-get -qq -o APT::Sandbox::User="$(id -un)" -o Acquire::Retries=3 download "$1"; }
download qemu-user-static || { apt-get -qq update && download qemu-user-static; }
# tar stops at the one file that is needed, and dpkg would report the broken pipe.
dpkg --fsys-tarfile qemu-user-static_*.deb 2>/dev/null | tar -x --occurrence ./usr/bin/qemu-aarch64-static
if [ -L usr/bin/qemu-aarch64-static ]; then # from Debian 13 on
    download qemu-user
    dpkg -x qemu-user_*.deb .
fi
cp -L usr/bin/qemu-aarch64-static "$target/qemu-aarch64"

# PYTHONEXECUTABLE sends child processes through this script too. The processor is that of a Raspberry Pi 3.
cat >"$target/bin/python" <<'SCRIPT'
#!/bin/sh
folder=$(dirname "$0")/..
export PYTHONEXECUTABLE="$0" PYTHONHOME="$folder/python"
exec "$folder/qemu-aarch64" -cpu cortex-a53 -L "$folder/root" "$folder/python/bin/python3" "$@"
SCRIPT
chmod +x "$target/bin/python"
