#!/usr/bin/env bash
# libraries.sh ROOT PROGRAM PACKAGE...: copies the files of these installed Debian packages into an
# image's ROOT, with the libraries that they and PROGRAM need.
set -euo pipefail
root=$1 program=$2
shift 2

mapfile -t files < <(dpkg-query --listfiles "$@" | grep -E '^/etc/.*\.driver$|\.so($|\.)')
mapfile -t -O ${#files[@]} files < <(ldd "$program" "${files[@]}" 2> /dev/null | grep -oP '\s\K/\S+' | sort -u)

# /lib is a link to /usr/lib here, and the loader names libraries by either path.
mkdir -p "$root"/usr/{lib,lib64} "$root/var/lib/dpkg/status.d"
ln -s usr/lib usr/lib64 "$root"
for file in "${files[@]}"; do
    real=$(realpath "$file")
    place=$root$(realpath "$(dirname "$file")")/$(basename "$file")
    install -Dm "$(stat --format=%a "$real")" "$real" "$root$real"
    [[ $place == "$root$real" ]] || { mkdir -p "$(dirname "$place")" && ln -sfr "$root$real" "$place"; }

    # Each package's notice, and its version where scanners for vulnerabilities look.
    package=$({ dpkg-query --search "$real" || dpkg-query --search "${real#/usr}"; } 2> /dev/null | cut -d ' ' -f 1)
    dpkg-query --status "${package%:}" > "$root/var/lib/dpkg/status.d/${package%%:*}"
    install -Dm 644 -t "$root/usr/share/doc/${package%%:*}" "/usr/share/doc/${package%%:*}/copyright"
done
# The notices refer to these texts, and the scanners need the distribution's name.
cp -r --parents /usr/share/common-licenses "$root"
install -m 644 /etc/os-release "$root/etc"
echo 'hosts: files dns' > "$root/etc/nsswitch.conf"
