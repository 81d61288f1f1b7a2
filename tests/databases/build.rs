//! Copies `examples/flash_sale.rs` without its attribute.

use std::{env, fs, io, path::Path};

const EXAMPLE: &str = "../../examples/flash_sale.rs";

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed={EXAMPLE}");
    let example = fs::read_to_string(EXAMPLE)?;
    // `include!` does not accept the `//!` lines.
    let is_kept = |line: &&str| !line.starts_with("#[cache_lock(") && !line.starts_with("//!");
    let program: String = example.split_inclusive('\n').filter(is_kept).collect();
    let directory = env::var_os("OUT_DIR").expect("cargo sets OUT_DIR");
    fs::write(Path::new(&directory).join("unlocked.rs"), program)
}
