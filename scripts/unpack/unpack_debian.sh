#!/bin/sh
# unpack_debian.sh PROGRAM PACKAGE FOLDER
# Unpacks a Debian package and its missing dependencies below FOLDER, and writes FOLDER/bin/PROGRAM to start the program.
# Installing the package would start a service. apt writes only to a temporary folder, so this needs no root.
set -eu
program=$1 package=$2
command -v apt-get >/dev/null
folder=$(realpath "$3")
target=$folder/$package
echo "Unpacking Debian's $package into $3/$package"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$work/lists/partial" "$work/archives/partial"

run_apt() {
    apt-get -qq -o Dir::Cache="$work" -o Debug::NoLocking=1 \
        -o APT::Sandbox::User="$(id -un)" -o Acquire::Languages=none -o Acquire::Retries=3 "$@"
}

download() { run_apt "$@" install --download-only --reinstall --no-install-recommends "$package"; }

# Fetching new lists takes longer than the rest, so try the machine's own lists first.
if ! download 2>/dev/null; then
    rm -f "$work"/archives/*.deb
    run_apt -o Dir::State::lists="$work/lists" update
    download -o Dir::State::lists="$work/lists"
fi
rm -rf "$target"
for archive in "$work"/archives/*.deb; do dpkg -x "$archive" "$target"; done
executable=$(find "$target/usr" -path "*bin/$program")
[ -x "$executable" ]
libraries=$(printf '%s:' "$target"/usr/lib/*-linux-* "$target"/lib/*-linux-*)
printf '#!/bin/sh\nLD_LIBRARY_PATH="%s" exec "%s" "$@"\n' "${libraries%:}" "$executable" >"$folder/bin/$program"
chmod +x "$folder/bin/$program"
