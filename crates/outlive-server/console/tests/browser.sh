#!/bin/bash
# browser.sh CACHE: unpacks Debian's headless Chromium for this machine, and writes CACHE/chromium,
# which starts it. `cargo xtask console` calls this once, if no browser is installed.
cache=$(realpath "$1")
source "$(dirname "$0")/../../../../lab/vm/packages.sh"
source /etc/os-release
[ "$ID $(uname -m)" = "debian x86_64" ] || impossible "a browser is fetched only on Debian for x86-64"

rm -rf "$system"
mkdir "$system"
download "$VERSION_CODENAME" chromium-headless-shell fonts-inter fonts-dejavu-core
# The C library must be that of this machine's loader.
rm "$archives"/libc6_*.deb
for archive in "$archives"/*.deb; do dpkg-deb --extract "$archive" "$system"; done
rm -r "$cache/apt-$VERSION_CODENAME"

cat > "$cache/fonts.conf" << 'END'
<fontconfig>
  <dir prefix="relative">system/usr/share/fonts</dir>
  <cachedir prefix="xdg">fontconfig</cachedir>
  <alias><family>monospace</family><prefer><family>DejaVu Sans Mono</family></prefer></alias>
</fontconfig>
END
cat > "$cache/chromium.new" << 'END'
#!/bin/sh
here=$(dirname "$0")
libraries=$here/system/usr/lib/x86_64-linux-gnu
export FONTCONFIG_FILE="$here/fonts.conf" XDG_CACHE_HOME="$here"
export LD_LIBRARY_PATH="$libraries:$libraries/pulseaudio:$here/system/lib/x86_64-linux-gnu"
exec "$here/system/usr/lib/chromium/chromium-headless-shell" "$@"
END
chmod +x "$cache/chromium.new"
"$cache/chromium.new" --version
mv "$cache/chromium.new" "$cache/chromium"
