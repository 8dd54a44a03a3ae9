//! The page's files, built into the binary as they are.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::LazyLock;

const HTML: &str = "text/html; charset=utf-8";
const SVG: &str = "image/svg+xml";
const CSS: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// Path, media type and content.
pub(super) const FILES: [(&str, &str, &str); 12] = [
    ("/", HTML, include_str!("../../console/page/index.html")),
    ("/icon.svg", SVG, include_str!("../../console/page/icon.svg")),
    ("/style.css", CSS, include_str!("../../console/page/style.css")),
    (
        "/attention.js",
        SCRIPT,
        include_str!("../../console/page/attention.js"),
    ),
    (
        "/connection.js",
        SCRIPT,
        include_str!("../../console/page/connection.js"),
    ),
    ("/dom.js", SCRIPT, include_str!("../../console/page/dom.js")),
    ("/format.js", SCRIPT, include_str!("../../console/page/format.js")),
    (
        "/inventory.js",
        SCRIPT,
        include_str!("../../console/page/inventory.js"),
    ),
    ("/main.js", SCRIPT, include_str!("../../console/page/main.js")),
    ("/parts.js", SCRIPT, include_str!("../../console/page/parts.js")),
    ("/plots.js", SCRIPT, include_str!("../../console/page/plots.js")),
    (
        "/takeovers.js",
        SCRIPT,
        include_str!("../../console/page/takeovers.js"),
    ),
];

/// Changes with the files. An open page loads itself again when its server was upgraded.
pub(super) fn edition() -> &'static str {
    static EDITION: LazyLock<String> = LazyLock::new(|| {
        let mut hasher = DefaultHasher::new();
        FILES.hash(&mut hasher);
        hasher.finish().to_string()
    });
    &EDITION
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_page_has_at_most_150_kb() {
        let bytes: usize = super::FILES.iter().map(|(_, _, text)| text.len()).sum();
        assert!(bytes <= 150_000, "{bytes}");
    }
}
