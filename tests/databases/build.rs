//! Copies `examples/flash_sale.rs` without its attribute, and `examples/group_sale.rs` for a test
//! that calls its private function.

use std::{env, fs, io, path::Path};

fn main() -> io::Result<()> {
    copy("flash_sale.rs", "unlocked.rs", |line| !line.starts_with("#[cache_lock("))?;
    copy("group_sale.rs", "group_sale.rs", |_| true)
}

fn copy(example: &str, name: &str, is_kept: fn(&str) -> bool) -> io::Result<()> {
    let path = format!("../../examples/{example}");
    println!("cargo::rerun-if-changed={path}");

    // `include!` does not accept the `//!` lines.
    let source = fs::read_to_string(path)?;
    let lines = source.split_inclusive('\n').filter(|line| !line.starts_with("//!"));
    let program: String = lines.filter(|line| is_kept(line)).collect();

    let directory = env::var_os("OUT_DIR").expect("cargo sets OUT_DIR");
    fs::write(Path::new(&directory).join(name), program)
}
