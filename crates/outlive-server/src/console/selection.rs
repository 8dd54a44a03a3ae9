//! What a browser has asked to see: the query of `/events`.

use percent_encoding::percent_decode_str;

use super::series::Span;

/// Most rows of one list in a frame.
const MAX_ROWS: usize = 1000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Selection {
    /// Part of a name, or `=` and a whole name.
    find: String,
    pub(super) span: Span,
    pub(super) rows: usize,
}

impl Selection {
    pub(super) fn parse(query: &str) -> Result<Self, &'static str> {
        let mut selection = Self {
            find: String::new(),
            span: Span::Minutes,
            rows: 20,
        };
        for part in query.split('&').filter(|part| !part.is_empty()) {
            match part.split_once('=') {
                Some(("find", text)) => selection.find = percent_decode_str(text).decode_utf8_lossy().into(),
                Some(("span", "minutes")) => selection.span = Span::Minutes,
                Some(("span", "hour")) => selection.span = Span::Hour,
                Some(("rows", rows)) => {
                    let rows = rows.parse().ok().filter(|rows| (1..=MAX_ROWS).contains(rows));
                    selection.rows = rows.ok_or("rows is a number from 1 to 1000\n")?;
                }
                _ => return Err("the query takes find=TEXT, span=minutes or span=hour, and rows=N\n"),
            }
        }
        Ok(selection)
    }

    pub(super) fn includes(&self, name: &str) -> bool {
        match self.find.strip_prefix('=') {
            Some(whole) => name == whole,
            None => {
                self.find.is_empty()
                    || name
                        .to_ascii_lowercase()
                        .contains(&self.find.to_ascii_lowercase())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_finds_parts_of_names_or_a_whole_one() {
        let finds = |query| ["a/b", "A/bc"].map(|name| Selection::parse(query).unwrap().includes(name));
        assert_eq!(finds("find=a%2Fb&span=hour&rows=5"), [true, true]);
        assert_eq!(finds("find=%3Da%2Fb"), [true, false]);
        assert_eq!(finds("find=%ff%"), [false, false]);
        for query in ["rows=0", "rows=1001", "rows=x", "span=day", "other"] {
            assert!(Selection::parse(query).is_err(), "{query}");
        }
    }
}
