//! Gives the shared library the name under which `install.sh` installs it.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // The library starts threads, so `dlclose` must not unmap it.
    println!("cargo::rustc-cdylib-link-arg=-Wl,-soname,liboutlive.so.0,-z,nodelete");
}
