//! Keeps the manual short enough to be read. A page that would exceed a budget makes room by
//! cutting what is repeated, or what the code's own documentation says.

use std::fs;

use crate::sources::{files_with, relative};
use crate::step::Failure;

/// The most words that some pages may have together.
struct Budget {
    name: &'static str,
    /// How the paths of its pages begin.
    prefixes: &'static [&'static str],
    words: usize,
}

const BUDGETS: [Budget; 2] = [
    // About an hour of reading.
    Budget {
        name: "the guides",
        prefixes: &["docs/guides/"],
        words: 12_000,
    },
    Budget {
        name: "README.md and docs/",
        prefixes: &["README.md", "docs/"],
        words: 36_000,
    },
];

/// Prints the words of each budget, and fails if one is exceeded.
pub(crate) fn check() -> Result<(), Failure> {
    let mut pages = Vec::new();
    for path in files_with(&["md"])? {
        let name = relative(&path);
        let text = fs::read_to_string(&path)
            .map_err(|error| Failure::check(format!("cannot read {name}"), error))?;
        pages.push((name, words(&text)));
    }
    let mut findings = 0;
    for budget in &BUDGETS {
        println!(
            "{}: {} of {} words",
            budget.name,
            budget.used(&pages),
            budget.words
        );
        if let Some(excess) = budget.excess(&pages) {
            println!("error: {} have {excess} word(s) too many", budget.name);
            findings += 1;
        }
    }
    match findings {
        0 => Ok(()),
        count => Err(Failure::Findings {
            check: "size of the manual",
            count,
        }),
    }
}

impl Budget {
    /// The words of its pages among `pages`, which are paths with their words.
    fn used(&self, pages: &[(String, usize)]) -> usize {
        let covers = |path: &str| self.prefixes.iter().any(|prefix| path.starts_with(prefix));
        let own = pages.iter().filter(|(path, _)| covers(path));
        own.map(|(_, words)| words).sum()
    }

    fn excess(&self, pages: &[(String, usize)]) -> Option<usize> {
        self.used(pages)
            .checked_sub(self.words)
            .filter(|excess| *excess > 0)
    }
}

/// A word is what stands between spaces and has a letter or a digit, so the rules of tables and the
/// lines of drawings do not count.
fn words(text: &str) -> usize {
    let is_word = |piece: &&str| {
        piece
            .chars()
            .any(|one| one.is_alphabetic() || one.is_ascii_digit())
    };
    text.split([' ', '\n']).filter(is_word).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markup_is_no_word() {
        assert_eq!(
            words("# A title\n\n| 64 | µs |\n|---|--:|\n- [one](a.md)  ──►\n"),
            5
        );
    }

    #[test]
    fn a_budget_is_exceeded_by_one_word_of_its_own_pages() {
        let [guides, all] = &BUDGETS;
        let mut pages = vec![
            ("docs/guides/program.md".to_owned(), guides.words),
            ("README.md".to_owned(), all.words - guides.words),
            ("python/README.md".to_owned(), 1),
        ];
        assert_eq!((guides.excess(&pages), all.excess(&pages)), (None, None));
        pages.push(("docs/cli.md".to_owned(), 1));
        assert_eq!((guides.excess(&pages), all.excess(&pages)), (None, Some(1)));
        pages.push(("docs/guides/python.md".to_owned(), 1));
        assert_eq!((guides.excess(&pages), all.excess(&pages)), (Some(1), Some(2)));
    }
}
