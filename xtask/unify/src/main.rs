//! Cargo derives the features of dependencies from the selected packages, so each selection would compile most crates
//! again. `cargo xtask test` adds this package to every selection. Its development dependencies enable the features of
//! the whole workspace, but are not built for it, because it has no tests.
//!
//! Cargo's `resolver.feature-unification` does the same, but is not stable.

fn main() {}
