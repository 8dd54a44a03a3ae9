//! Compiles Lua 5.1 from the crate `lua-src`, with `lua_user.h`.

// `lua-src` takes flags for the C compiler only from the environment.
#![allow(unsafe_code)]

use std::env;

fn main() {
    println!("cargo:rerun-if-changed=lua_user.h");
    println!("cargo:rerun-if-env-changed=CFLAGS");
    let flags = env::var("CFLAGS").unwrap_or_default();
    // A build script runs in its package's folder, and so does the compiler.
    // SAFETY: this program has no other thread yet.
    unsafe { env::set_var("CFLAGS", format!("{flags} -I. -DLUA_USER_H=<lua_user.h>")) };
    let lua = lua_src::Build::new().build(lua_src::Lua51);
    println!("cargo:rustc-link-search=native={}", lua.lib_dir().display());
    // All of it, because `mlua` comes after this crate on the linker's command line.
    println!("cargo:rustc-link-lib=static:+whole-archive={}", lua.libs()[0]);
}
