//! The code blocks of a Markdown page.

use std::fs;
use std::path::{Path, PathBuf};

use super::output::Output;

/// Begins the HTML comment before a block that no test runs. The reason follows.
pub(super) const NOT_RUN: &str = "<!-- Not run by the tests:";

pub(super) struct Block {
    /// Empty for an indented block.
    pub(super) language: String,
    pub(super) code: String,
    /// Whether the paragraph before it is [`NOT_RUN`] with a reason.
    pub(super) is_marked: bool,
    /// What the page shows directly below it, if it is shell or Python code.
    pub(super) output: Option<Output>,
}

pub(super) fn docs() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs")
}

pub(super) fn read(page: &str) -> String {
    fs::read_to_string(docs().join(page)).unwrap()
}

/// The fenced and the indented blocks, in order.
pub(super) fn blocks(text: &str) -> Vec<Block> {
    let mut blocks: Vec<Block> = Vec::new();
    let mut follows_commands = false;
    let mut is_marked = false;
    for (index, part) in text.split("```").enumerate() {
        if index % 2 == 1 {
            let (language, code) = part.split_once('\n').expect("a fence ends its line");
            match Output::of(language, code).filter(|_| follows_commands) {
                Some(output) => blocks.last_mut().unwrap().output = Some(output),
                None => blocks.push(Block {
                    language: language.to_owned(),
                    code: code.to_owned(),
                    is_marked: std::mem::take(&mut is_marked),
                    output: None,
                }),
            }
            follows_commands = matches!(language, "sh" | "python");
            continue;
        }
        for paragraph in part.split("\n\n").filter(|text| !text.trim().is_empty()) {
            follows_commands = false;
            if paragraph.starts_with("    ") {
                blocks.push(Block {
                    language: String::new(),
                    code: paragraph.to_owned(),
                    is_marked,
                    output: None,
                });
            }
            let reason = paragraph.strip_prefix(NOT_RUN);
            is_marked = reason.is_some_and(|reason| reason.contains(char::is_alphabetic));
        }
    }
    blocks
}
