//! The code blocks of a Markdown page.

use std::fs;
use std::path::{Path, PathBuf};

/// Begins the paragraph before a block that no test runs. The reason follows.
pub(super) const NOT_RUN: &str = "*Not run by the tests:*";

pub(super) struct Block {
    /// Empty for an indented block.
    pub(super) language: String,
    pub(super) code: String,
    /// Whether the paragraph before it is [`NOT_RUN`] with a reason.
    pub(super) is_marked: bool,
}

pub(super) fn docs() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs")
}

pub(super) fn read(page: &str) -> String {
    fs::read_to_string(docs().join(page)).unwrap()
}

/// The fenced and the indented blocks, in order.
pub(super) fn blocks(text: &str) -> Vec<Block> {
    let mut blocks = Vec::new();
    let mut is_marked = false;
    for (index, part) in text.split("```").enumerate() {
        if index % 2 == 1 {
            let (language, code) = part.split_once('\n').expect("a fence ends its line");
            blocks.push(Block {
                language: language.to_owned(),
                code: code.to_owned(),
                is_marked: std::mem::take(&mut is_marked),
            });
            continue;
        }
        for paragraph in part.split("\n\n").filter(|text| !text.trim().is_empty()) {
            if paragraph.starts_with("    ") {
                blocks.push(Block {
                    language: String::new(),
                    code: paragraph.to_owned(),
                    is_marked,
                });
            }
            let reason = paragraph.strip_prefix(NOT_RUN);
            is_marked = reason.is_some_and(|reason| !reason.trim().is_empty());
        }
    }
    blocks
}
