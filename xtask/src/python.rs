//! `cargo xtask python`: builds the Python package and runs its checks and tests, with tools in an
//! environment of their own. `cargo xtask torch` does so in another one, with torch and the
//! frameworks that build on it.

use std::env::consts::DLL_SUFFIX;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::compiler::Compiler;
use crate::step::{Failure, Verdict, root, shared_build, shown};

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
const QUEUES: &str = "../lab/queues";
const HOSTS: &str = "../crates/outlive-cli/tests/systemd";
const MODULE: &str = "python/outlive/_outlive.abi3.so";
/// The tests of the quick tier. All others belong to the long tier.
const QUICK_TESTS: [&str; 6] = [
    "tests/test_correct_services.py::test_it_serves_switches_over_and_survives[Closures]",
    "tests/test_documentation.py",
    "tests/test_heap.py",
    "tests/test_pair.py::test_keys_timers_and_events_survive_kills_and_deploys",
    "tests/test_regions.py",
    "tests/test_trials.py",
];
/// What every environment has.
const REQUIREMENTS: &str = "python/tests/requirements.txt";
/// Several gigabytes, so the quick tier does without them.
const TORCH_REQUIREMENTS: &str = "python/tests/requirements-torch.txt";

/// Checks lints and types, which needs no build.
pub(crate) fn lint() -> Result<Verdict, Failure> {
    if_installed(Tools::find(), |tools| {
        shown(&mut tools.run(&["ruff", "check", "--quiet"]))?;
        shown(&mut tools.run(&["ruff", "format", "--check", "--quiet"]))?;
        shown(&mut tools.run(&["mypy", "outlive"]))?;
        let scripts = ["--quiet", "--config", "pyproject.toml", GROWTH, QUEUES, HOSTS];
        shown(
            tools
                .run(&["ruff", "check", "--ignore", "INP001,T201"])
                .args(scripts),
        )?;
        shown(tools.run(&["ruff", "format", "--check"]).args(scripts))?;
        shown(&mut tools.run(&["mypy", GROWTH]))?;
        // The quick tier does not install the libraries that these tests drive.
        shown(&mut tools.run(&["mypy", "--ignore-missing-imports", QUEUES, HOSTS]))
    })
}

/// Checks the type stubs, and runs a few tests against a real server.
pub(crate) fn test_quickly() -> Result<Verdict, Failure> {
    if_installed(Tools::find(), |tools| run_tests(tools, &QUICK_TESTS))
}

/// The same with all tests that need no torch.
pub(crate) fn test() -> Result<Verdict, Failure> {
    if_installed(Tools::find(), |tools| {
        run_tests(tools, &[])?;
        try_growth(tools)
    })
}

/// Checks types and runs all tests with torch, then kills the examples that train a model from the
/// hub.
pub(crate) fn check_with_torch() -> Result<Verdict, Failure> {
    if_installed(Tools::with_torch(), |tools| {
        shown(&mut tools.run(&["mypy", "outlive"]))?;
        let server = build()?;
        for tests in ["tests", "tests/killed_examples.py", "tests/oldest_frameworks.py"] {
            shown(tools.run(&["pytest", tests]).env("OUTLIVE_COMMAND", &server))?;
        }
        Ok(())
    })
}

/// Runs the tests of another release against today's package and command, with torch.
pub(crate) fn test_from(sources: &Path, left_out: &[&str]) -> Result<Verdict, Failure> {
    if_installed(Tools::with_torch(), |tools| {
        let mut pytest = tools.run(&["pytest"]);
        pytest.args(left_out.iter().flat_map(|test| ["--deselect", test]));
        shown(
            pytest
                .arg(sources.join("python/tests"))
                .env("OUTLIVE_COMMAND", build()?),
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

fn run_tests(tools: &Tools, files: &[&str]) -> Result<(), Failure> {
    let server = build()?;
    let mut stubtest = tools.run(&["mypy.stubtest", "--ignore-unused-allowlist"]);
    shown(stubtest.args(["--allowlist", "tests/not-in-stubs.txt", "outlive._outlive"]))?;
    shown(tools.run(&["pytest"]).args(files).env("OUTLIVE_COMMAND", server))
}

/// Puts the workspace's build of the native module into the package, and returns the command.
/// `maturin develop` would select other features, and compile the library again.
fn build() -> Result<PathBuf, Failure> {
    shown(shared_build().arg("--lib"))?;
    let (server, module) = (server()?, root().join(MODULE));
    // A running interpreter may have mapped the old file, which must not be overwritten.
    let _ = fs::remove_file(&module);
    fs::copy(server.with_file_name(format!("lib_outlive{DLL_SUFFIX}")), module)
        .map_err(|error| Failure::check(format!("cannot write {MODULE}"), error))?;
    Ok(server)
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
/// `packaging/dist.sh` adds. The build fails if it needs a newer glibc than that of `compiler`.
pub(crate) fn wheel(compiler: &Compiler) -> Result<PathBuf, Failure> {
    let tools = Tools::find().map_err(|why| Failure::check("cannot make the Python package", why))?;
    let folder = root().join("target/python/wheel");
    // Of an earlier version.
    let _ = fs::remove_dir_all(&folder);
    let mut build = tools.run(&["maturin", "build", "--release", "--locked"]);
    build.args([
        "--compatibility",
        Compiler::MANYLINUX,
        "--target",
        &Compiler::target(),
    ]);
    build.env("MATURIN_NO_MISSING_BUILD_BACKEND_WARNING", "1");
    shown(build.envs(compiler.variables()).arg("--out").arg(&folder))?;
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

    fn with_torch() -> Result<Self, String> {
        Self::with("target/python/torch", &[REQUIREMENTS, TORCH_REQUIREMENTS])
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
        command.env("PYTHONPATH", root().join("python"));
        command
    }
}
