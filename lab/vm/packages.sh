# Functions for the scripts that build the virtual machine's parts in the cache folder `$cache`.
# Packages of Debian are only unpacked: nothing is installed on this machine, and nothing needs
# root.
set -euo pipefail
system=$cache/system
libraries=usr/lib/x86_64-linux-gnu

impossible() {
    echo "$*" >&2
    exit 3
}

# The mirror of Debian that this machine's apt uses already.
mirror() {
    local known
    known=${OUTLIVE_VM_MIRROR:-$(apt-get indextargets --format '$(REPO_URI)' 'Created-By: Packages' 'Origin: Debian' 'Label: Debian' | head -1)}
    [ -n "$known" ] || impossible "apt knows no mirror of Debian here; name one in OUTLIVE_VM_MIRROR"
    echo "$known"
}

# download SUITE PACKAGE...: these, and all that they depend on, into $archives. apt works on a
# folder of its own, in which nothing is installed yet, so that it resolves the same on every
# machine.
download() {
    local apt=$cache/apt-$1 from=$1 signed=/usr/share/keyrings/debian-archive-keyring.gpg used
    used=$(mirror)
    shift
    archives=$apt/archives
    mkdir -p "$apt/lists/partial" "$archives/partial"
    [ -e $signed ] && signed="[signed-by=$signed]" || signed=
    echo "deb $signed $used $from main" > "$apt/sources.list"
    : > "$apt/status"
    cat > "$apt/apt.conf" << END
Dir::Etc::sourcelist "$apt/sources.list";
Dir::Etc::sourceparts "/dev/null";
Dir::State "$apt";
Dir::State::status "$apt/status";
Dir::Cache "$apt";
Dir::Log "$apt";
APT::Architecture "amd64";
APT::Sandbox::User "root";
Acquire::Languages "none";
Acquire::Retries "2";
Acquire::IndexTargets::deb::DEP-11::DefaultEnabled "false";
Debug::NoLocking "true";
END

    APT_CONFIG=$apt/apt.conf apt-get -qq update || impossible "apt cannot read the suite $from at $used"
    APT_CONFIG=$apt/apt.conf apt-get -qq install --yes --no-install-recommends --download-only "$@" > /dev/null ||
        impossible "apt cannot fetch packages of the suite $from from $used"
}

# The unpacked system's own loader: runs its programs with its own libraries.
loader() {
    "$system/lib64/ld-linux-x86-64.so.2" --library-path "$system/$libraries" "$@"
}

# The files of the unpacked system, its root left out, that these programs load.
needed_by() {
    for program in "$@"; do
        # A static program needs none, which the loader calls an error.
        loader --list "$program" 2> /dev/null | sed -n "s|.*=> $system/\([^ ]*\) .*|\1|p" || true
    done | sort -u
}
