//! Stops a build for another system than Linux with one sentence, instead of a list of missing
//! system calls. Every crate for programs depends on this one.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if std::env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system != "linux") {
        println!(
            "cargo::error=Outlive runs only on Linux: build it in a Linux virtual machine or container, or on Windows in WSL 2"
        );
    }
}
