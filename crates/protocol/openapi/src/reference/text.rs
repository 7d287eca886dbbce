//! Comments of the protocol files as Markdown, and links between the pages.

use prost_reflect::FileDescriptor;

use crate::schema::raw_comment;

/// The comment above a definition. It keeps its paragraphs and lists.
pub(super) fn comment_paragraphs(file: &FileDescriptor, path: &[i32]) -> String {
    comment_to_markdown(raw_comment(file, path))
}

/// The comment above a definition, on one line for a table cell.
pub(super) fn comment_table_cell(file: &FileDescriptor, path: &[i32]) -> String {
    let text = comment_paragraphs(file, path);
    text.replace('|', "\\|").replace('\n', "<br>")
}

fn comment_to_markdown(comment: &str) -> String {
    let mut text = String::new();
    for line in comment.trim().lines().map(str::trim) {
        if line.is_empty() {
            text.push_str("\n\n");
        } else if !text.is_empty() && !text.ends_with('\n') {
            text.push(if line.starts_with("- ") { '\n' } else { ' ' });
        }
        text.push_str(line);
    }
    text
}

/// The file name of a service's page: `privacy-admin-service.md` for `PrivacyAdminService`.
pub(super) fn page_file_name(service: &str) -> String {
    let mut name = String::new();
    for letter in service.chars() {
        if letter.is_ascii_uppercase() && !name.is_empty() {
            name.push('-');
        }
        name.push(letter.to_ascii_lowercase());
    }
    name + ".md"
}

/// A link to the heading `name` on a page.
pub(super) fn heading_link(name: &str, page: &str) -> String {
    format!("[{name}]({page}#{})", name.replace('.', "").to_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comment_keeps_its_paragraphs_and_lists() {
        let comment = " It gets\n all of\n - this,\n   and\n - that.\n\n The end.\n";
        assert_eq!(
            comment_to_markdown(comment),
            "It gets all of\n- this, and\n- that.\n\nThe end."
        );
    }

    #[test]
    fn names_become_files_and_anchors() {
        assert_eq!(page_file_name("PrivacyAdminService"), "privacy-admin-service.md");
        assert_eq!(
            heading_link("Outer.Inner", "a.md"),
            "[Outer.Inner](a.md#outerinner)"
        );
    }
}
