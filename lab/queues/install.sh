#!/bin/bash
# lab/queues/install.sh [python] [arq] [node] [ruby]: installs these groups of libraries, or
# all, into target/queues, unless they are there. It needs no root.
# Exit codes: 0 installed, 3 they cannot be had here (the last line says why), others: it failed.
here=$(dirname "$(realpath "$0")")
tools=$(realpath --canonicalize-missing "$here/../../target/queues")
cache=$tools/ruby
source "$here/../vm/packages.sh"

install_python() {
    python3 -c 'import sys; sys.exit(sys.version_info < (3, 11))' && python3 -m venv . ||
        impossible "no Python 3.11 or newer with the module venv"
    bin/python -m pip install --quiet --disable-pip-version-check -r "$here/${1:-requirements.txt}" ||
        impossible "pip cannot install the libraries"
}

install_arq() { install_python requirements-arq.txt; }

install_node() {
    cp "$here"/package{,-lock}.json .
    # npm can wait for ever for a registry that has stopped answering.
    timeout --foreground 5m npm ci --ignore-scripts --no-audit --no-fund ||
        impossible "npm is missing, or cannot install the libraries"
}

# Debian 13 has Sidekiq 7. Its Ruby runs with its own C library, and so on older systems too.
install_ruby() {
    [ "$(uname -m)" = x86_64 ] && command -v apt-get > /dev/null ||
        impossible "Sidekiq is installed only on x86-64, with apt-get"
    download trixie ruby-sidekiq
    for archive in "$archives"/*.deb; do dpkg-deb --extract "$archive" "$system"; done
    rm -r apt-trixie
    cat > ruby << 'END'
#!/bin/bash
usr=$(dirname "$0")/system/usr
native=$usr/lib/x86_64-linux-gnu
export RUBYLIB=$usr/lib/ruby/vendor_ruby:$usr/lib/ruby/3.3.0:$native/ruby/3.3.0
export GEM_PATH=$usr/share/rubygems-integration/all:$usr/lib/ruby/gems/3.3.0
for gem in "$usr"/share/rubygems-integration/all/gems/*; do RUBYLIB+=:$gem/lib; done
RUBYLIB+=:$(echo "$usr"/share/rubygems-integration/all/gems/*/lib/concurrent-ruby)
exec "$native/ld-linux-x86-64.so.2" --library-path "$native" "$usr/bin/ruby" "$@"
END
    chmod +x ruby
    ln -s system/usr/share/rubygems-integration/all/gems/sidekiq-*/bin/sidekiq .
}

[ $# -gt 0 ] || set -- python arq node ruby
for language in "$@"; do
    case $language in
        python) wanted=$(cat "$here/requirements.txt") ;;
        arq) wanted=$(cat "$here/requirements-arq.txt") ;;
        node) wanted=$(cat "$here/package-lock.json") ;;
        ruby) wanted=$(declare -f install_ruby) ;;
        *) echo "usage: $0 [python] [arq] [node] [ruby]" >&2 && exit 2 ;;
    esac
    folder=$tools/$language
    [ "$(cat "$folder/installed" 2> /dev/null)" != "$wanted" ] || continue
    rm -rf "$folder"
    mkdir -p "$folder"
    cd "$folder"
    "install_$language"
    # Last, so that an installation which was interrupted starts again.
    echo "$wanted" > installed
done
