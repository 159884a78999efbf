#!/bin/sh
# JSON output is unstable in rustdoc. Enable it only here, because setting the variable for cargo rebuilds dependencies.
RUSTC_BOOTSTRAP=1 exec rustdoc "$@"
