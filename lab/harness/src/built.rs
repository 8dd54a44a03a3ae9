//! Finds what Cargo has built together with the running test.

use std::path::PathBuf;

/// The folder of the profile, such as `target/debug`. A test is in `build/PACKAGE/HASH/out` there.
fn profile() -> PathBuf {
    let test = std::env::current_exe().expect("this program has a path");
    test.ancestors().nth(5).expect("Cargo has built it").to_owned()
}

/// The program of an example. Cargo builds examples with the tests, unless a test target is named.
pub fn example(name: &str) -> PathBuf {
    profile().join("examples").join(name)
}

/// The folder with the libraries for C. The test's package must depend on `outlive-c`.
pub fn c_libraries() -> PathBuf {
    let builds = profile().join("build/outlive-c").read_dir();
    let built = builds.expect("outlive-c is built").filter_map(|build| {
        let folder = build.ok()?.path().join("out");
        Some((
            folder.join("liboutlive_c.so").metadata().ok()?.modified().ok()?,
            folder,
        ))
    });
    // Builds with other settings stay. The last one has the present sources.
    built.max().expect("outlive-c is built").1
}
