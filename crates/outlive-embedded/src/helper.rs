//! The helper process, which serves the unit. It runs the program's own executable.

use std::error::Error;
use std::ffi::OsString;
use std::fs::{File, TryLockError};
use std::io::{self, BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::process::{Command, Stdio, exit};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use outlive::Context;
use outlive_identity::{Folder as Trust, Party};
use outlive_media::{MediaError, MediaSpec};
use outlive_server::node::volatile::{VOLATILE_MEDIUM, check_file_system};
use outlive_unit::{Unit, UnitError};
use rustix::process::setsid;
use rustix::stdio::{dup2_stderr, dup2_stdout};

use crate::folder::Folder;
use crate::{Options, ServeError, Serving};

/// Passes the folder to the helper. A process that has this variable set is a helper.
const FOLDER: &str = "OUTLIVE_EMBEDDED_FOLDER";
const SIZE: &str = "OUTLIVE_EMBEDDED_SIZE";
const LINGER: &str = "OUTLIVE_EMBEDDED_LINGER_MS";
/// The helper prints this line once it serves. Any other line is the reason why it cannot.
const READY: &str = "ready";
const TAKEN: &str = "another helper serves this folder";
const HOST: &str = "127.0.0.1";

static INITIALISED: AtomicBool = AtomicBool::new(false);

/// Must be the first call in `main` of every program that uses [`open`](crate::open), before
/// arguments are read or anything is opened. In a process that was started as the helper, it serves
/// the unit and never returns. In any other process it does nothing.
pub fn init() {
    let Some(folder) = std::env::var_os(FOLDER) else {
        INITIALISED.store(true, Ordering::Relaxed);
        return;
    };
    let told = |name| std::env::var(name).ok()?.parse::<u64>().ok();
    let default = Options::default();
    let options = Options {
        size: told(SIZE).unwrap_or(default.size),
        linger: told(LINGER).map_or(default.linger, Duration::from_millis),
    };
    let failed = match serve(&Folder::new(folder), &options) {
        Ok(()) => exit(0),
        Err(error) => reasons(&*error),
    };
    // Read by the program that started this helper, which may have ended, or written to the log.
    let _ = writeln!(io::stdout(), "{failed}");
    exit(1)
}

pub(crate) fn is_initialised() -> bool {
    INITIALISED.load(Ordering::Relaxed)
}

/// Result of starting a helper.
pub(crate) enum Started {
    Ready,
    /// Another helper serves this folder, or is starting or ending.
    Taken,
    Failed(String),
}

/// Starts a helper. Waits until it serves or reports why it cannot.
pub(crate) fn start(folder: &Folder, options: &Options) -> io::Result<Started> {
    let mut helper = Command::new(program()?)
        .env(FOLDER, folder.path())
        .env(SIZE, options.size.to_string())
        .env(LINGER, options.linger.as_millis().to_string())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()?;
    let said = helper.stdout.take().expect("it is piped");
    let mut line = String::new();
    BufReader::new(said).read_line(&mut line)?;
    match line.trim_end() {
        READY => {
            // Reaps the helper when it ends, so that it does not stay a zombie while this program
            // lives.
            std::thread::spawn(move || helper.wait());
            Ok(Started::Ready)
        }
        TAKEN => {
            helper.wait()?;
            Ok(Started::Taken)
        }
        "" => {
            let status = helper.wait()?;
            Ok(Started::Failed(format!(
                "it ended with {status} and said nothing"
            )))
        }
        reason => {
            helper.wait()?;
            Ok(Started::Failed(reason.to_owned()))
        }
    }
}

/// Path of this executable. It also works after the file was replaced.
fn program() -> io::Result<OsString> {
    let own = "/proc/self/exe";
    if std::fs::exists(own)? {
        return Ok(own.into());
    }
    std::env::current_exe().map(Into::into)
}

/// Serves until no program has used the unit for [`Options::linger`].
fn serve(folder: &Folder, options: &Options) -> Result<(), Box<dyn Error>> {
    // A session of its own: a closed terminal or Ctrl-C ends the program, but not the helper.
    setsid()?;
    // Leave the program's working directory, so that its file system can be unmounted.
    std::env::set_current_dir(folder.path())?;
    let alone = folder.helper()?;
    match alone.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Err(TAKEN.into()),
        Err(TryLockError::Error(error)) => return Err(error.into()),
    }
    // The process id is for operators. Only the lock tells whether the helper lives.
    alone.set_len(0)?;
    writeln!(&alone, "{}", std::process::id())?;
    let users = folder.users()?;
    let serving = begin(folder, options)?;
    // If the program was killed meanwhile, the write fails. Its next start finds this helper.
    let _ = writeln!(io::stdout(), "{READY}");
    let log = File::options().create(true).append(true).open(folder.log())?;
    dup2_stdout(&log)?;
    dup2_stderr(&log)?;

    loop {
        users.lock()?;
        users.unlock()?;
        std::thread::sleep(options.linger);
        // With this lock held, a program that opens the folder waits until this helper has ended.
        if users.try_lock().is_ok() {
            serving.unit().close()?;
            return Ok(());
        }
    }
}

fn begin(folder: &Folder, options: &Options) -> Result<Serving, Box<dyn Error>> {
    let parties = [Party::Server, Party::Administrator];
    let trust = Trust::prepare(&folder.trust(), &parties, &[HOST.to_owned()])?;
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let medium = |size| MediaSpec::File {
        path: folder.medium(),
        size,
    };
    if std::env::var_os(VOLATILE_MEDIUM).is_none_or(|value| value != "1") {
        check_file_system(&medium(None))
            .map_err(|error| format!("{error}; or accept the loss with {VOLATILE_MEDIUM}=1"))?;
    }
    let open = |size| Serving::begin(|options| Unit::open(&medium(size), options), any);
    let mut serving = match open(Some(options.size)) {
        // The medium is larger: keep it as it is.
        Err(ServeError::Unit(UnitError::Media(MediaError::SizeMismatch { .. }))) => open(None),
        opened => opened,
    }?;
    let mut manage = |address| {
        let tls = trust.server_tls(Party::Server)?;
        let managed = serving.manage(address, tls, Party::Administrator.name());
        managed.map_err(Box::<dyn Error>::from)
    };
    // Reuse the previous helper's address, so that its sessions reconnect by themselves.
    let before = Context::load(&folder.context()).ok();
    let before = before.and_then(|context| context.control().parse().ok());
    let control = match before.map(&mut manage) {
        Some(Ok(control)) => control,
        _ => manage(any)?,
    };
    publish(&trust, control, folder)?;
    let folder = folder.clone();
    std::thread::Builder::new().spawn(move || keep_renewed(&trust, control, &folder))?;
    Ok(serving)
}

/// Writes the context file for the programs.
fn publish(trust: &Trust, control: SocketAddr, folder: &Folder) -> Result<(), Box<dyn Error>> {
    let administrator = trust.credentials(Party::Administrator)?;
    Ok(Context::new(control.to_string(), trust.roots_pem()?, administrator).save(&folder.context())?)
}

/// A helper may serve for longer than its certificates last.
fn keep_renewed(trust: &Trust, control: SocketAddr, folder: &Folder) {
    const LOOK_EVERY: Duration = Duration::from_secs(60);
    let mut edition = trust.edition();
    loop {
        std::thread::sleep(LOOK_EVERY);
        if std::mem::replace(&mut edition, trust.edition()) == edition {
            continue;
        }
        let renewed = trust.renew_due().map_err(Into::into);
        if let Err(error) = renewed.and_then(|()| publish(trust, control, folder)) {
            // Standard error is the helper's log.
            let _ = writeln!(
                io::stderr(),
                "certificates cannot be renewed: {}",
                reasons(&*error)
            );
        }
    }
}

/// The error and all its sources, in one line.
pub(crate) fn reasons(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(error) = source {
        text = format!("{text}: {error}");
        source = error.source();
    }
    text.replace('\n', " ")
}
