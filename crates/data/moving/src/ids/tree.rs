//! Reads the form in which PostgreSQL stores the query of a view, a `pg_node_tree`:
//!
//! ```text
//! ({QUERY :rtable ({RANGETBLENTRY :relid 16385}) :targetList ({TARGETENTRY :expr {VAR …}})})
//! ```
//!
//! Unlike a plan, it does not depend on statistics. Unlike SQL, it has all names resolved.

use std::iter::Peekable;

/// A part of a parsed `pg_node_tree`: a node, a list or a single token.
#[derive(Default)]
pub(super) struct NodeTree<'t> {
    /// A node's type, such as `QUERY`, or the text of a single token. Empty for a list.
    pub(super) word: &'t str,
    /// The fields of a node, or the items of a list, which have no names.
    parts: Vec<(&'t str, NodeTree<'t>)>,
}

impl<'t> NodeTree<'t> {
    /// Parses the text of a `pg_node_tree`. `None` if the text is truncated.
    pub(super) fn parse(text: &'t str) -> Option<Self> {
        Self::parse_node(&mut tokens(text).peekable())
    }

    fn parse_node(tokens: &mut Peekable<impl Iterator<Item = &'t str>>) -> Option<Self> {
        let (word, end) = match tokens.next()? {
            "{" => (tokens.next()?, "}"),
            "(" => ("", ")"),
            word => {
                let parts = Vec::new();
                return Some(NodeTree { word, parts });
            }
        };
        let mut parts = Vec::new();
        while tokens.next_if_eq(&end).is_none() {
            // The field name is optional: list items and the bytes of a constant have none.
            let name = tokens.next_if(|token| end == "}" && token.starts_with(':'));
            parts.push((name.map_or("", |name| &name[1..]), Self::parse_node(tokens)?));
        }
        Some(NodeTree { word, parts })
    }

    /// A field of this node, unless it is absent or null.
    pub(super) fn get(&self, field: &str) -> Option<&Self> {
        let (_, value) = self.parts.iter().find(|(name, _)| *name == field)?;
        (value.word != "<>").then_some(value)
    }

    pub(super) fn number(&self, field: &str) -> Option<u32> {
        self.get(field)?.word.parse().ok()
    }

    pub(super) fn parts(&self) -> impl Iterator<Item = &Self> {
        self.parts.iter().map(|(_, part)| part)
    }

    /// The first node of this subtree, in preorder, that `is_wanted`.
    pub(super) fn find(&self, is_wanted: &impl Fn(&Self) -> bool) -> Option<&Self> {
        match is_wanted(self) {
            true => Some(self),
            false => self.parts().find_map(|part| part.find(is_wanted)),
        }
    }

    /// The items of the list in this field.
    pub(super) fn list(&self, field: &str) -> impl Iterator<Item = &Self> {
        self.get(field).into_iter().flat_map(NodeTree::parts)
    }

    /// The item with this number. PostgreSQL counts from 1.
    pub(super) fn item(&self, number: u32) -> Option<&Self> {
        self.parts().nth(number.checked_sub(1)? as usize)
    }
}

/// Splits the text into tokens. Each bracket is a token, and a backslash escapes the next
/// character.
fn tokens(mut rest: &str) -> impl Iterator<Item = &str> {
    const SPACES: [char; 3] = [' ', '\n', '\t'];
    std::iter::from_fn(move || {
        rest = rest.trim_start_matches(SPACES);
        let mut is_escaped = false;
        let end = rest.find(|next: char| {
            let ends = !is_escaped && (SPACES.contains(&next) || "(){}".contains(next));
            is_escaped = !is_escaped && next == '\\';
            ends
        });
        let token;
        (token, rest) = rest.split_at(end.map_or(rest.len(), |end| end.max(1)));
        (!token.is_empty()).then_some(token)
    })
}
