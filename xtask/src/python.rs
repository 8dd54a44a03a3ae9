//! `cargo xtask python`: builds the Python package and runs its checks and tests, with tools in an
//! environment of their own. `cargo xtask torch` does so in another one, with torch and the
//! frameworks that build on it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::step::{Failure, Verdict, cargo, root, shared_build, shown};

/// Names of interpreters, the usual one first.
const INTERPRETERS: [&str; 4] = ["python3", "python3.13", "python3.12", "python3.11"];
/// Succeeds if the interpreter can be used: the package needs the stable buffer interface of 3.11.
const IS_USABLE: &str = "import sys, venv, ensurepip; sys.exit(sys.version_info < (3, 11))";
/// Uses the installed package.
const SAVE: &str = "\
import outlive.testing
with outlive.testing.server() as server, server.connect().open('r', size='1MiB') as region:
    print('the wheel works:', region.save(b'state'))
";
/// Seen from the package's folder.
const GROWTH: &str = "../xtask/growth";
const MANIFEST: &str = "python/Cargo.toml";
/// What every environment has.
const REQUIREMENTS: &str = "python/tests/requirements.txt";
/// Several gigabytes, so the quick tier does without them.
const TORCH_REQUIREMENTS: &str = "python/tests/requirements-torch.txt";

/// Checks lints and types, which needs no build.
pub(crate) fn lint() -> Result<Verdict, Failure> {
    if_installed(Tools::find(), |tools| {
        shown(&mut cargo(&["fmt", "--check", "--manifest-path", MANIFEST]))?;
        shown(&mut tools.run(&["ruff", "check", "--quiet"]))?;
        shown(&mut tools.run(&["ruff", "format", "--check", "--quiet"]))?;
        shown(&mut tools.run(&["mypy", "outlive"]))?;
        let growth = ["--quiet", "--config", "pyproject.toml", GROWTH];
        shown(
            tools
                .run(&["ruff", "check", "--ignore", "INP001,T201"])
                .args(growth),
        )?;
        shown(tools.run(&["ruff", "format", "--check"]).args(growth))?;
        shown(&mut tools.run(&["mypy", GROWTH]))
    })
}

/// Builds the package, and runs all tests that need no torch.
pub(crate) fn test() -> Result<Verdict, Failure> {
    if_installed(Tools::find(), |tools| {
        let mut clippy = cargo(&["clippy", "--locked", "--manifest-path", MANIFEST]);
        shown(tools.builds(clippy.args(["--", "-D", "warnings"])))?;
        shown(tools.builds(&mut tools.run(&["maturin", "develop", "--locked", "--quiet"])))?;
        check_stubs(tools)?;
        shown(tools.run(&["pytest"]).env("OUTLIVE_COMMAND", server()?))?;
        try_growth(tools)
    })
}

/// Checks types and runs all tests with torch, then kills the examples that train a model from the
/// hub.
pub(crate) fn check_with_torch() -> Result<Verdict, Failure> {
    let tools = Tools::with("target/python/torch", &[REQUIREMENTS, TORCH_REQUIREMENTS]);
    if_installed(tools, |tools| {
        shown(tools.builds(&mut tools.run(&["maturin", "develop", "--locked", "--quiet"])))?;
        shown(&mut tools.run(&["mypy", "outlive"]))?;
        let server = server()?;
        for tests in ["tests", "tests/killed_examples.py"] {
            shown(tools.run(&["pytest", tests]).env("OUTLIVE_COMMAND", &server))?;
        }
        Ok(())
    })
}

/// Runs the tests of another release against today's package and command, with torch.
pub(crate) fn test_from(sources: &Path, left_out: &[&str]) -> Result<Verdict, Failure> {
    let tools = Tools::with("target/python/torch", &[REQUIREMENTS, TORCH_REQUIREMENTS]);
    if_installed(tools, |tools| {
        shown(tools.builds(&mut tools.run(&["maturin", "develop", "--locked", "--quiet"])))?;
        let mut pytest = tools.run(&["pytest"]);
        pytest.args(left_out.iter().flat_map(|test| ["--deselect", test]));
        shown(
            pytest
                .arg(sources.join("python/tests"))
                .env("OUTLIVE_COMMAND", server()?),
        )
    })
}

/// Skips the check where there is no Python, or where its tools cannot be installed.
fn if_installed(
    tools: Result<Tools, String>,
    check: impl FnOnce(&Tools) -> Result<(), Failure>,
) -> Result<Verdict, Failure> {
    match tools {
        Ok(tools) => check(&tools).map(|()| Verdict::Holds),
        Err(why) => Ok(Verdict::Skipped(why)),
    }
}

/// Compares the type stubs with the built module.
fn check_stubs(tools: &Tools) -> Result<(), Failure> {
    let mut stubtest = tools.run(&["mypy.stubtest", "--ignore-unused-allowlist"]);
    shown(stubtest.args(["--allowlist", "tests/not-in-stubs.txt", "outlive._outlive"]))
}

/// Runs the script that measures growth, with little work. Its part for `outlive run` is left out,
/// which not every machine allows.
fn try_growth(tools: &Tools) -> Result<(), Failure> {
    let mut script = tools.run(&["growth", "--scale", "0.01"]);
    script.current_dir(root().join("python").join(GROWTH));
    script.arg(server()?).env("PYTHONDONTWRITEBYTECODE", "1");
    shown(script.args(["sets", "state", "regions", "identities", "keys"]))
}

/// Makes a wheel for every Python from 3.11 on, and returns its folder. It lacks the command, which
/// `packaging/dist.sh` adds.
pub(crate) fn wheel() -> Result<PathBuf, Failure> {
    let tools = Tools::find().map_err(|why| Failure::check("cannot make the Python package", why))?;
    let folder = root().join("target/python/wheel");
    // Of an earlier version.
    let _ = fs::remove_dir_all(&folder);
    let mut build = tools.run(&["maturin", "build", "--release", "--locked", "--out"]);
    shown(tools.builds(build.arg(&folder)))?;
    Ok(folder)
}

/// Installs the wheel in `folder` where nothing else is, and saves a state with its own command.
pub(crate) fn try_wheel(folder: &Path) -> Result<(), Failure> {
    let tools = Tools::find().map_err(|why| Failure::check("cannot try the Python package", why))?;
    let clean = root().join("target/python/clean");
    shown(tools.run(&["venv", "--clear"]).arg(&clean))?;
    let python = clean.join("bin/python");
    let mut install = Command::new(&python);
    install.args(["-m", "pip", "install", "--quiet", "--no-index", "--find-links"]);
    shown(install.arg(folder).arg("outlive"))?;
    shown(Command::new(clean.join("bin/outlive")).arg("--version"))?;
    let mut save = Command::new(&python);
    save.env("PATH", "").env_remove("OUTLIVE_COMMAND");
    shown(save.args(["-c", SAVE]))
}

fn is_usable(interpreter: &str) -> bool {
    let mut probe = Command::new(interpreter);
    probe
        .args(["-c", IS_USABLE])
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    probe.status().is_ok_and(|status| status.success())
}

/// Builds the command that the tests start. It lies beside this program.
pub(crate) fn server() -> Result<PathBuf, Failure> {
    shown(shared_build().args(["--bin", "outlive"]))?;
    let here =
        std::env::current_exe().map_err(|error| Failure::check("cannot find the build folder", error))?;
    Ok(here.with_file_name("outlive"))
}

/// An environment with the packages that files of requirements name.
struct Tools {
    environment: PathBuf,
}

impl Tools {
    /// The environment without torch.
    fn find() -> Result<Self, String> {
        Self::with("target/python/venv", &[REQUIREMENTS])
    }

    /// Installs the packages in `folder` unless they are there. If that is impossible, says why.
    fn with(folder: &str, requirements: &[&str]) -> Result<Self, String> {
        let mut interpreters = INTERPRETERS.into_iter();
        let interpreter = interpreters.find(|name| is_usable(name));
        let interpreter = interpreter.ok_or("no Python 3.11 or newer with the module venv")?;
        Self::install(interpreter, folder, requirements)
            .map_err(|failure| format!("its tools cannot be installed: {failure}"))
    }

    fn install(interpreter: &str, folder: &str, requirements: &[&str]) -> Result<Self, Failure> {
        let tools = Self {
            environment: root().join(folder),
        };
        let files: Vec<PathBuf> = requirements.iter().map(|file| root().join(file)).collect();
        let installed = tools.environment.join("requirements.txt");
        let read = |path: &Path| fs::read(path).unwrap_or_default();
        let wanted: Vec<u8> = files.iter().flat_map(|file| read(file)).collect();
        if read(&installed) == wanted {
            return Ok(tools);
        }
        let mut create = Command::new(interpreter);
        shown(create.args(["-m", "venv", "--clear"]).arg(&tools.environment))?;
        let mut install = tools.run(&["pip", "install", "--quiet", "--disable-pip-version-check"]);
        for file in &files {
            install.arg("-r").arg(file);
        }
        shown(&mut install)?;
        // Last, so that an installation which was interrupted starts again.
        let noted = fs::write(&installed, wanted);
        noted.map_err(|error| Failure::check("cannot write to the build folder", error))?;
        Ok(tools)
    }

    /// Runs a module of the environment in the package's folder.
    fn run(&self, module: &[&str]) -> Command {
        let mut command = Command::new(self.environment.join("bin/python"));
        command.arg("-m").args(module).current_dir(root().join("python"));
        command.env("VIRTUAL_ENV", &self.environment);
        command
    }

    /// For a command that compiles the package: for this environment's interpreter, and in the
    /// project's build folder.
    fn builds<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        command
            .env("MATURIN_NO_MISSING_BUILD_BACKEND_WARNING", "1")
            .env("PYO3_PYTHON", self.environment.join("bin/python"))
            .env("CARGO_TARGET_DIR", root().join("target/python/build"))
    }
}
