//! Compiler messages for invalid topologies. The expected texts are those of Rust 1.100, the workspace's `rust-version`.
//! Regenerate them with `TRYBUILD=overwrite cargo test -p millstream-dsl --test messages`.

#[test]
fn invalid_topologies_have_helpful_compile_errors() {
    trybuild::TestCases::new().compile_fail("tests/messages/*.rs");
}
