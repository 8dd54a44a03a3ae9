//! `cargo xtask console`: lints the console's page, checks its types, and tests it in a browser.
//! Missing tools are installed into the build folder.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, io};

use crate::step::{self, Failure, Verdict, root, shown};

const SOURCES: &str = "crates/outlive-server/console";
const TOOLS: &str = "target/console";
const LOCK: &str = "package-lock.json";
/// npm can wait for ever for a registry that has stopped answering.
const INSTALL_WITHIN: &str = "5m";
const BROWSERS: [&str; 3] = ["chromium", "chromium-browser", "google-chrome"];
/// Succeeds if Node.js has the options of the test runner that are used here.
const IS_USABLE: &str = "process.exit(+(parseInt(process.versions.node) < 26))";

/// Runs both steps. With `renews_picture`, replaces the README's picture by that of the tests.
pub(crate) fn check(renews_picture: bool) -> Result<(), Failure> {
    lint()?;
    test_in_browser(renews_picture)
}

/// Checks the lints and types of the page and its tests, and lints the other JavaScript.
pub(crate) fn lint() -> Result<(), Failure> {
    step::run_if_possible("console: lints and types", || match install_tools() {
        Ok(()) => run_linters(),
        Err(why) => Ok(Verdict::Skipped(why)),
    })
}

/// Tests the page against real servers.
pub(crate) fn test_in_browser(renews_picture: bool) -> Result<(), Failure> {
    step::run_if_possible("console: in a browser", || {
        match install_tools().and_then(|()| browser()) {
            Ok(browser) => test(&browser, renews_picture),
            Err(why) => Ok(Verdict::Skipped(why)),
        }
    })
}

fn run_linters() -> Result<Verdict, Failure> {
    let tool = |name| command(root().join(TOOLS).join("node_modules/.bin").join(name));
    for folder in [SOURCES, crate::queues::SOURCES] {
        let mut biome = tool("biome");
        biome.current_dir(root().join(folder));
        shown(biome.args(["check", "--error-on-warnings"]))?;
    }
    shown(tool("tsc").args(["--project", "page"]))?;
    shown(tool("tsc").args(["--project", "tests"]))?;
    Ok(Verdict::Holds)
}

fn test(browser: &Path, renews_picture: bool) -> Result<Verdict, Failure> {
    let pictures = root().join(TOOLS).join("pictures");
    let server = match env::var_os("OUTLIVE_COMMAND") {
        Some(named) => root().join(named),
        None => crate::python::server()?,
    };
    shown(
        command("node")
            .args([
                "--test",
                "--test-concurrency=1",
                "--test-timeout=900000",
                "--test-reporter=spec",
            ])
            .args(["access", "knowledge", "page"].map(|name| format!("tests/{name}.test.js")))
            .env("OUTLIVE_COMMAND", server)
            .env("OUTLIVE_BROWSER", browser)
            .env("OUTLIVE_PICTURES", &pictures),
    )?;
    if renews_picture {
        let copied = fs::copy(
            pictures.join("desktop-dark.png"),
            root().join("docs/operating/console.png"),
        );
        copied.map_err(|error| Failure::check("cannot replace docs/operating/console.png", error))?;
    }
    Ok(Verdict::Holds)
}

fn install_tools() -> Result<(), String> {
    if !command("node")
        .args(["-e", IS_USABLE])
        .status()
        .is_ok_and(|status| status.success())
    {
        return Err("no Node.js 26 or newer".to_owned());
    }
    install_packages().map_err(|error| format!("its tools cannot be installed: {error}"))
}

fn install_packages() -> io::Result<()> {
    let (sources, tools) = (root().join(SOURCES), root().join(TOOLS));
    let (wanted, installed) = (
        fs::read(sources.join(LOCK))?,
        tools.join("node_modules/installed.json"),
    );
    if fs::read(&installed).unwrap_or_default() != wanted {
        fs::create_dir_all(&tools)?;
        for file in ["package.json", LOCK] {
            fs::copy(sources.join(file), tools.join(file))?;
        }
        let install = [
            "--foreground",
            INSTALL_WITHIN,
            "npm",
            "ci",
            "--ignore-scripts",
            "--no-audit",
            "--no-fund",
        ];
        shown(command("timeout").args(install).current_dir(&tools)).map_err(io::Error::other)?;
        // Last, so that an installation which was interrupted starts again.
        fs::write(installed, wanted)?;
    }
    // Node.js looks for packages only beside and above the file that imports them.
    let link = sources.join("node_modules");
    if link.symlink_metadata().is_err() {
        std::os::unix::fs::symlink(format!("../../../{TOOLS}/node_modules"), link)?;
    }
    Ok(())
}

/// The browser that `OUTLIVE_BROWSER` names, else an installed one, else one in the build folder.
fn browser() -> Result<PathBuf, String> {
    let path = env::var_os("PATH").unwrap_or_default();
    let installed = env::split_paths(&path).flat_map(|folder| BROWSERS.map(|name| folder.join(name)));
    let unpacked = root().join(TOOLS).join("chromium");
    let found = installed
        .chain([unpacked.clone()])
        .find(|browser| browser.is_file());
    if let Some(browser) = env::var_os("OUTLIVE_BROWSER").map(PathBuf::from).or(found) {
        return Ok(browser);
    }
    match shown(command("bash").arg("tests/browser.sh").arg(root().join(TOOLS))) {
        Ok(()) => Ok(unpacked),
        Err(_) => Err("no Chromium: install one, or name it in OUTLIVE_BROWSER".to_owned()),
    }
}

fn command(program: impl AsRef<Path>) -> Command {
    let mut command = Command::new(program.as_ref());
    command.current_dir(root().join(SOURCES));
    command
}
