//! The Rust examples in `docs/clients.md` are copied from an example of this crate, which the lints
//! compile. This test fails if the copies differ.

const PAGE: &str = include_str!("../../../docs/clients.md");
const EXAMPLE: &str = include_str!("../examples/look_up.rs");

#[test]
fn the_clients_page_shows_tested_examples() {
    for block in PAGE.split("\n```rust\n").skip(1) {
        let shown = block.split("\n```").next().unwrap();
        assert!(
            EXAMPLE.contains(shown),
            "not in crates/client/examples/look_up.rs:\n{shown}"
        );
    }
}
