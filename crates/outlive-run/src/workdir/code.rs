//! Recognises commands that find their code in the folder where they start, without naming a file.

use std::ffi::OsString;
use std::path::Path;

/// Files that describe a project, and the tools that look for them.
const PROJECTS: [(&str, &[&str]); 8] = [
    ("package.json", &["bun", "node", "npm", "npx", "pnpm", "yarn"]),
    ("pyproject.toml", &["pdm", "poetry", "uv"]),
    ("Cargo.toml", &["cargo"]),
    ("Gemfile", &["bundle", "puma", "rails"]),
    ("Makefile", &["make"]),
    ("go.mod", &["go"]),
    ("mix.exs", &["mix"]),
    ("pom.xml", &["mvn", "mvnw"]),
];
/// What follows a module's path in the name of its file.
const MODULES: [&str; 5] = [".py", "/__init__.py", "/__main__.py", ".class", ".js"];

/// Whether `folder` has the command's project, as for `npm start`, or a module that it names, as
/// for `python -m app` and `uvicorn shop.main:app`.
pub(super) fn is_in(folder: &Path, command: &[OsString]) -> bool {
    let mut words = command.iter().map(|word| word.to_str().unwrap_or_default());
    let tool = words
        .next()
        .and_then(|it| it.rsplit('/').next())
        .unwrap_or_default();
    let has = |file: &str| folder.join(file).is_file();
    let has_module = |word: &str| {
        let module = word.split(':').next().unwrap_or(word).replace('.', "/");
        module.starts_with(char::is_alphabetic) && MODULES.iter().any(|end| has(&format!("{module}{end}")))
    };
    PROJECTS
        .iter()
        .any(|(file, tools)| tools.contains(&tool) && has(file))
        || words.any(has_module)
}
