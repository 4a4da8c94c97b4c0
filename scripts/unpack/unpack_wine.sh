#!/bin/sh
# unpack_wine.sh FOLDER UV
# Unpacks Debian's Wine, conda-forge's CPython for Windows and the Windows wheels of Cortex's dependencies into FOLDER.
# `FOLDER/bin/wine` then runs a Windows program in the prefix that WINEPREFIX names. Nothing is installed.
set -eu
[ "$(uname -m)" = x86_64 ]
command -v apt-get micromamba >/dev/null
project=$PWD uv=$(realpath "$2")
version=$(cat .python-version)
rm -rf "$1"
mkdir -p "$1/bin"
target=$(realpath "$1")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

# Wine's other dependencies are for sound, cameras and windows.
download() { apt-get -qq -o APT::Sandbox::User="$(id -un)" -o Acquire::Retries=3 download wine64 libwine libz-mingw-w64 libunwind8; }
download || { apt-get -qq update && download; }
for package in *.deb; do dpkg -x "$package" "$target/root"; done
ln -sf wineserver64 "$target/root/usr/lib/wine/wineserver" # Debian's script looks for it in /usr
system=$target/root/usr/lib/x86_64-linux-gnu/wine/x86_64-windows
# Wine takes a library from its own folder only if it has this mark. Installing the package would add it.
add_library() {
    cp "$1" "$system"
    { printf 'Wine builtin DLL' && head -c 16 /dev/zero; } | dd of="$system/${1##*/}" bs=1 seek=64 conv=notrunc status=none
}
add_library "$target/root/usr/x86_64-w64-mingw32/lib/zlib1.dll"

# Wheels that are written in Rust import ProcessPrng, which Wine 8 lacks. RtlGenRandom takes the same arguments.
printf 'LIBRARY bcryptprimitives.dll\nEXPORTS\nProcessPrng = advapi32.SystemFunction036\n' >prng.def
ld -m i386pep --shared --entry 0 -o bcryptprimitives.dll prng.def
add_library ./bcryptprimitives.dll

micromamba create --quiet --yes --prefix "$target/python" --platform win-64 --channel conda-forge "python=$version"
rm "$target/python/DLLs/_wmi.pyd" # it crashes Wine 8, and `platform` works without it
"$uv" pip install --quiet --python-platform x86_64-pc-windows-msvc --python-version "$version" --only-binary :all: \
    --target "$target/python/Lib/site-packages" --constraints "$project/constraints.txt" \
    --requirements "$project/pyproject.toml" pytest pytest-timeout pytest-xdist hypothesis
# Wine 8 lacks this call, and `shutil` works without it.
echo 'import _winapi; vars(_winapi).pop("CopyFile2", None)' >"$target/python/Lib/site-packages/wine.pth"

for program in wine:wine64 wineserver:wineserver64; do
    cat >"$target/bin/${program%:*}" <<SCRIPT
#!/bin/sh
root=\$(dirname "\$(realpath "\$0")")/../root
export LD_LIBRARY_PATH="\$root/usr/lib/x86_64-linux-gnu" WINESERVER="\$root/usr/lib/wine/wineserver64" WINEDEBUG=\${WINEDEBUG:--all}
# No prompts to install .NET or a browser, no debugger that waits after a crash, and the real C library, which NumPy needs.
# Without device drivers, Python starts twice as fast, because stat no longer asks one for the volume's serial number.
export WINEDLLOVERRIDES='mscoree=;mshtml=;winemenubuilder.exe=d;winedbg.exe=d;winedevice.exe=d;ucrtbase=n,b'
exec "\$root/usr/lib/wine/${program#*:}" "\$@"
SCRIPT
    chmod +x "$target/bin/${program%:*}"
done
