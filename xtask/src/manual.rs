//! Checks that the table of contents of each book lists all of its pages.

use std::fs;

use crate::book::INTERNALS;
use crate::sources::{files_with, relative};
use crate::step::{Failure, root};

/// Prints all findings, and fails if there are any.
pub(crate) fn check() -> Result<(), Failure> {
    let files: Vec<String> = files_with(&["md"])?.iter().map(|path| relative(path)).collect();
    let pages = files.iter().filter(|file| file.starts_with("docs/"));
    let mut unlisted = 0;
    for page in pages.clone() {
        let (summary, link) = place(page);
        let text = fs::read_to_string(root().join(&summary))
            .map_err(|error| Failure::check(format!("cannot read {summary}"), error))?;
        if *page != summary && !text.contains(&link) {
            println!("error: {summary} does not list {page}");
            unlisted += 1;
        }
    }
    println!("{} pages, {unlisted} finding(s)", pages.count());
    Failure::if_findings("pages of the manual", unlisted)
}

/// The table of contents that must list this page, and the end of its link there.
fn place(page: &str) -> (String, String) {
    let internals = format!("docs/{INTERNALS}/");
    let book = if page.starts_with(&internals) {
        &internals
    } else {
        "docs/"
    };
    (format!("{book}SUMMARY.md"), format!("]({})", &page[book.len()..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_belongs_into_the_contents_of_its_own_book() {
        for (page, summary, link) in [
            ("docs/guides/new.md", "docs/SUMMARY.md", "](guides/new.md)"),
            ("docs/internals/new.md", "docs/internals/SUMMARY.md", "](new.md)"),
        ] {
            assert_eq!(place(page), (summary.to_owned(), link.to_owned()));
        }
    }
}
