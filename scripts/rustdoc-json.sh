#!/usr/bin/env bash
# Replaces rustdoc for scripts/public-api.sh. It writes JSON for the runtime and skips the other
# crates. RUSTC_BOOTSTRAP is set only here, since cargo would rebuild the dependencies if it saw the
# variable.
if [[ $* = *'--crate-name '* && $* != *'--crate-name cache_lock_runtime '* ]]; then exit; fi
RUSTC_BOOTSTRAP=1 exec rustdoc "$@" -Z unstable-options --output-format json --cap-lints allow
