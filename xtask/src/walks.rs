//! Checks the walks through the code: each function that they name is defined in the file that
//! they name.
//!
//! A walk names a function by a link to its file, whose text is `function` or `Type::function` in a
//! code span. The search for definitions relies on the layout of `rustfmt`: a free function and an
//! `impl` begin in the first column, and a method is indented once. So the functions of a nested
//! module, such as tests, do not count.

use std::fs;

use crate::step::{Failure, root};

/// The folder of the pages, from which their links lead.
const FOLDER: &str = "docs/internals";
/// Each page with walks, and how the headings of its walks begin.
const PAGES: [(&str, &str); 2] = [("architecture.md", "## One "), ("mirroring.md", "## Rules")];

/// Prints all findings, and fails if there are any.
pub(crate) fn check() -> Result<(), Failure> {
    let folder = root().join(FOLDER);
    let (mut named, mut findings) = (0, 0);
    for (page, heading) in PAGES {
        let text = fs::read_to_string(folder.join(page))
            .map_err(|error| Failure::check(format!("cannot read {FOLDER}/{page}"), error))?;
        let references = references(&text, heading);
        named += references.len();
        for problem in problems(&references, |file| fs::read_to_string(folder.join(file)).ok()) {
            println!("error: {FOLDER}/{page}:{problem}");
            findings += 1;
        }
    }
    println!("{named} functions named, {findings} finding(s)");
    Failure::if_findings("walks", findings)
}

/// A function that a walk names.
#[derive(Debug, PartialEq, Eq)]
struct Reference<'a> {
    line: usize,
    name: &'a str,
    /// The target of its link, if it has one.
    file: Option<&'a str>,
}

/// The functions in the chapters whose headings begin with `heading`: code spans that link to a
/// Rust file, and those with `::` that should.
fn references<'a>(text: &'a str, heading: &str) -> Vec<Reference<'a>> {
    let mut found = Vec::new();
    let mut in_walk = false;
    for (line, words) in (1..).zip(text.lines()) {
        if words.starts_with("## ") {
            in_walk = words.starts_with(heading);
        }
        if !in_walk {
            continue;
        }
        let mut pieces = words.split('`').skip(1);
        while let (Some(name), Some(after)) = (pieces.next(), pieces.next()) {
            let target = after.strip_prefix("](").and_then(|rest| rest.split(')').next());
            let file = target.filter(|target| target.ends_with(".rs"));
            if file.is_some() || name.contains("::") {
                found.push(Reference { line, name, file });
            }
        }
    }
    found
}

/// What is wrong with the references of one page, each behind its line number. A page without any
/// is wrong too, or a reworded heading would turn the check off.
fn problems(references: &[Reference<'_>], read: impl Fn(&str) -> Option<String>) -> Vec<String> {
    if references.is_empty() {
        return vec!["1: no walk names a function".to_owned()];
    }
    let problem = |&Reference { line, name, file }: &Reference<'_>| {
        let Some(file) = file else {
            return Some(format!("{line}: `{name}` needs a link to its file"));
        };
        let Some(source) = read(file) else {
            return Some(format!("{line}: there is no {file} for `{name}`"));
        };
        (!defines(&source, name)).then(|| format!("{line}: {file} does not define `{name}`"))
    };
    references.iter().filter_map(problem).collect()
}

/// Whether `source` defines the free function `name`, or for `Type::function` that type's method.
fn defines(source: &str, name: &str) -> bool {
    let Some((owner, method)) = name.split_once("::") else {
        return source.lines().any(|line| declared(line) == Some(name));
    };
    let mut in_owner = false;
    source.lines().any(|line| {
        if let Some(head) = line.strip_prefix("impl") {
            in_owner = implemented_type(head).as_deref() == Some(owner);
        }
        // An empty block ends on its first line.
        let ends_block = line.starts_with('}') || (line.starts_with("impl") && line.ends_with('}'));
        in_owner &= !ends_block;
        in_owner && line.strip_prefix("    ").and_then(declared) == Some(method)
    })
}

/// The name of the function that begins in the first column of `line`.
fn declared(line: &str) -> Option<&str> {
    let (before, after) = line.split_once("fn ")?;
    let is_qualifier = |word: &str| {
        word.starts_with("pub") || word.ends_with(')') || ["const", "async", "unsafe"].contains(&word)
    };
    let is_declaration = before.split_terminator(' ').all(is_qualifier);
    after.split(['(', '<']).next().filter(|_| is_declaration)
}

/// The type of an `impl` block, from what follows the keyword.
fn implemented_type(head: &str) -> Option<String> {
    let mut depth = 0_usize;
    let mut plain = String::new();
    for character in head.replace("->", "").chars() {
        match character {
            '<' => depth += 1,
            '>' => depth = depth.saturating_sub(1),
            _ if depth == 0 => plain.push(character),
            _ => {}
        }
    }
    let path = plain.rsplit(" for ").next()?.split_whitespace().next()?;
    path.rsplit("::").next().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: &str = "\
/// Calls fn mentioned().
pub(crate) async fn free<T>(value: T) {
    fn inner() {}
}

impl<F: Fn() -> Vec<u8>> Part<F> {
    pub(super) fn fence(&self) {}
}

impl Endpoint for super::Mirrors {
    fn poll(&mut self) {}
}

impl Eq for Part {}

mod tests {
    fn helper() {}
}
";

    fn problems_of(page: &str) -> Vec<String> {
        let read = |file: &str| (file == "a.rs").then(|| SOURCE.to_owned());
        problems(&references(page, "## One "), read)
    }

    #[test]
    fn free_functions_and_methods_are_found() {
        for name in ["free", "Part::fence", "Mirrors::poll"] {
            assert!(defines(SOURCE, name), "{name}");
        }
    }

    #[test]
    fn a_method_counts_only_for_its_type() {
        for name in [
            "fence",
            "Mirrors::fence",
            "Endpoint::poll",
            "Part::free",
            "Part::poll",
        ] {
            assert!(!defines(SOURCE, name), "{name}");
        }
    }

    #[test]
    fn prefixes_comments_and_nested_functions_do_not_count() {
        for name in ["fre", "mentioned", "inner", "helper", "Part::helper"] {
            assert!(!defines(SOURCE, name), "{name}");
        }
    }

    #[test]
    fn each_stale_reference_is_named_with_its_line() {
        let page = "\
## One grant
1. [`free`](a.rs) calls `fsync`, [`Part::fence`](a.rs) and [`Manager::fence`](a.rs).
### A part of it
2. [`free`](moved.rs) calls `Part::fence`, as [`outlive run`](run.md) does.
## Threads
`Service::freeze` is in no walk.
";
        assert_eq!(
            problems_of(page),
            [
                "2: a.rs does not define `Manager::fence`",
                "4: there is no moved.rs for `free`",
                "4: `Part::fence` needs a link to its file",
            ]
        );
    }

    #[test]
    fn a_page_without_walks_fails() {
        assert_eq!(
            problems_of("## A grant\n[`free`](a.rs)\n"),
            ["1: no walk names a function"]
        );
    }
}
