//! `cargo verify --all queues`: runs real job queues and locks on `outlive kv` while its primary
//! fails, through `outlive proxy` and with Sentinel. The test is in `lab/queues`.

use std::process::Command;

use crate::python;
use crate::step::{Failure, Verdict, root, shown};

pub(crate) const SOURCES: &str = "lab/queues";

pub(crate) fn check() -> Result<Verdict, Failure> {
    let sources = root().join(SOURCES);
    match shown(&mut Command::new(sources.join("install.sh"))) {
        Err(failure) if failure.is_impossible_here() => {
            return Ok(Verdict::Skipped("the libraries cannot be installed".to_owned()));
        }
        installed => installed?,
    }
    let interpreter = || {
        let mut command = Command::new("python3");
        command.arg("-u").current_dir(&sources);
        command
    };
    shown(interpreter().args(["-m", "unittest"]))?;
    let server = python::server()?;
    shown(interpreter().arg("run.py").arg(&server))?;
    Ok(Verdict::Holds)
}
