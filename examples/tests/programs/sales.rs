//! Checks that `docs/service.md` quotes the example `sales`, which has its own unit test.

#[test]
fn the_chapter_quotes_the_whole_sales_example() {
    let blocks = include_str!("../../../docs/service.md").split("```rust\n").skip(1);
    let blocks = blocks.filter_map(|rest| rest.split("```").next());
    let quoted = blocks.flat_map(str::lines).filter(|line| !line.is_empty());
    let source = include_str!("../../service/sales.rs").lines();
    let source = source.filter(|line| !line.is_empty() && !line.starts_with("//!"));
    assert_eq!(Vec::from_iter(quoted), Vec::from_iter(source));
}
