#!/usr/bin/env bash
# A rustdoc for scripts/check-api.sh, which writes JSON for the runtime and skips the other crates. RUSTC_BOOTSTRAP is set here
# alone: if cargo saw it, it would build the dependencies again.
if [[ $* = *'--crate-name '* && $* != *'--crate-name cache_lock_runtime '* ]]; then exit; fi
RUSTC_BOOTSTRAP=1 exec rustdoc "$@" -Z unstable-options --output-format json --cap-lints allow
