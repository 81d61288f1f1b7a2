//! Libraries for `LD_PRELOAD`, which change the clock of another process.

use std::{fs, path::Path, process::Command, sync::OnceLock};

use crate::temp_dir::TempDir;

/// A library that is compiled from its C source at its first use.
#[derive(Debug)]
pub struct Preload {
    source: &'static str,
    compiled: OnceLock<Result<Vec<u8>, String>>,
}

impl Preload {
    /// Compiles nothing yet, so it can initialise a static.
    #[must_use]
    pub const fn new(source: &'static str) -> Self {
        Self { source, compiled: OnceLock::new() }
    }

    /// Writes the library to a file.
    ///
    /// # Errors
    /// Why it cannot be compiled or written.
    pub fn write_to(&self, path: &Path) -> Result<(), String> {
        let library = self.compiled.get_or_init(|| self.compile()).as_ref()?;
        fs::write(path, library).map_err(|error| error.to_string())
    }

    fn compile(&self) -> Result<Vec<u8>, String> {
        let dir = TempDir::new("preload");
        fs::write(dir.join("source.c"), self.source).expect("the directory is writable");

        let output = Command::new("cc")
            .args(["-std=c23", "-shared", "-fPIC", "-O2", "-o", "library.so", "source.c", "-ldl"])
            .current_dir(dir.path())
            .output()
            .map_err(|error| format!("cannot run the C compiler `cc`: {error}"))?;
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).into_owned());
        }

        Ok(fs::read(dir.join("library.so")).expect("the compiler has written it"))
    }
}
