//! The manager's modules import each other in one direction, as the head of the crate says.

use std::fs;
use std::path::{Path, PathBuf};

/// The lowest first.
const LAYERS: [&str; 12] = [
    "access",
    "pairs",
    "catalog",
    "unit",
    "site",
    "directory",
    "mirrors",
    "status",
    "ownership",
    "regions",
    "membership",
    "api",
];

fn files_below(path: PathBuf) -> Vec<PathBuf> {
    if !path.is_dir() {
        return vec![path.with_extension("rs")];
    }
    let entries = fs::read_dir(path).unwrap();
    entries
        .flat_map(|entry| files_below(entry.unwrap().path()))
        .collect()
}

#[test]
fn no_module_imports_one_above_it() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    for (level, layer) in LAYERS.iter().enumerate() {
        for file in files_below(source.join(layer)) {
            let text = fs::read_to_string(&file).unwrap();
            for higher in &LAYERS[level + 1..] {
                let imports = text.contains(&format!("crate::{higher}::"));
                assert!(!imports, "{} imports {higher}", file.display());
            }
        }
    }
}
