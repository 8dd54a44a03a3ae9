//! A site of three hosts, and the guides that set it up.

use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use outlive_harness::{HostEvent, Machines};
use serde_json::Value;
use tempfile::TempDir;

/// A state that does not come within this time never does.
pub(crate) const PATIENCE: Duration = Duration::from_secs(150);

/// Two sites would starve each other's leases.
static ALONE: Mutex<()> = Mutex::new(());

pub(crate) struct Site {
    pub(crate) machines: Machines,
    _folder: TempDir,
    _alone: MutexGuard<'static, ()>,
}

impl Site {
    /// `None` if no Debian was prepared, and then says so.
    pub(crate) fn new() -> Option<Self> {
        let Some(debian) = env::var_os("OUTLIVE_DEBIAN") else {
            eprintln!("SKIPPED: `cargo verify --all systemd gate` prepares its hosts");
            return None;
        };
        let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
        let (folder, outlive) = (tempfile::tempdir().unwrap(), env!("CARGO_BIN_EXE_outlive"));
        let packaging = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../packaging");
        let machines = Machines::start(debian.as_ref(), outlive.as_ref(), &packaging, folder.path());
        let site = Self {
            machines: machines.unwrap(),
            _folder: folder,
            _alone,
        };
        let mut tokens = Vec::<String>::new();
        for (host, script) in steps("units.md", "Set up the site") {
            let script = script.replace("TOKEN", &tokens.pop().unwrap_or_default());
            let said = site.on(host, &script);
            tokens.extend(
                said.lines()
                    .filter_map(|line| Some(line.strip_prefix("  --join ")?.to_owned())),
            );
        }
        site.await_ok();
        Some(site)
    }

    /// Runs the commands of a guide's section, and returns their output.
    pub(crate) fn follow(&self, guide: &str, section: &str) -> String {
        self.follow_with(guide, section, str::to_owned)
    }

    /// The same, with a change to each block.
    pub(crate) fn follow_with(&self, guide: &str, section: &str, change: impl Fn(&str) -> String) -> String {
        let steps = steps(guide, section).into_iter();
        steps
            .map(|(host, script)| self.on(host, &change(&script)))
            .collect()
    }

    /// Gives `b` the images of `a`, as a registry would.
    pub(crate) fn copy_images(&self, engine: &str, images: &str) {
        let serve = "systemctl is-active --quiet images || systemd-run --quiet --unit images busybox httpd -f -p 9999 -h /opt";
        for image in images.split(' ') {
            self.on('a', &format!("{engine} save {image} > /opt/saved.tar; {serve}"));
            let load = format!(
                "busybox wget -qO /opt/saved.tar http://a.example:9999/saved.tar; {engine} load < /opt/saved.tar; sync -f /"
            );
            eventually("b has the image", || self.try_on('b', &load).is_ok());
        }
    }

    pub(crate) fn on(&self, host: char, script: &str) -> String {
        self.try_on(host, script)
            .unwrap_or_else(|error| panic!("{error}"))
    }

    /// Each script runs as after the `export` that `outlive service enable serve` advises.
    pub(crate) fn try_on(&self, host: char, script: &str) -> Result<String, String> {
        let script = format!("export OUTLIVE_CONTEXT=/var/lib/outlive/context.json\n{script}");
        self.machines
            .run(host, &script)
            .map_err(|error| error.to_string())
    }

    pub(crate) fn apply(&self, event: HostEvent, hosts: &[char]) {
        self.machines.apply(event, hosts).unwrap();
    }

    pub(crate) fn status(&self) -> String {
        self.try_on('c', "outlive status").unwrap_or_else(|error| error)
    }

    pub(crate) fn await_ok(&self) {
        eventually("the status is ok", || self.status().starts_with("ok"));
    }

    pub(crate) fn await_status(&self, words: &str) {
        eventually(words, || self.status().contains(words));
    }

    /// Waits until one host runs the program and another one follows it. Returns the first.
    pub(crate) fn await_pair(&self) -> char {
        host_of(&self.await_pairs(1)[0])
    }

    /// Waits until this many programs have an owner and a backup host. Returns the owners' status.
    pub(crate) fn await_pairs(&self, count: usize) -> Vec<Value> {
        let mut primaries = Vec::new();
        eventually("the pairs are whole", || {
            let status = self
                .try_on('c', "outlive status --check --json")
                .unwrap_or_default();
            let status: Value = serde_json::from_str(&status).unwrap_or_default();
            let primary_of = |pair: &Value| {
                let members = pair["members"].as_array()?;
                let member = |role: &str| members.iter().find(|member| member["role"] == role);
                member("backup").and(member("primary")).cloned()
            };
            let pairs = status["pairs"].as_array().into_iter().flatten();
            primaries = pairs.filter_map(primary_of).collect();
            primaries.len() == count
        });
        primaries
    }

    fn log(&self, host: char) -> String {
        let log = "journalctl --no-pager --lines 60 --unit 'outlive-run@*' --unit 'outlive-kv@*'";
        self.try_on(host, log).unwrap_or_else(|error| error)
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("{}\n{}\n{}", self.status(), self.log('a'), self.log('b'));
        }
    }
}

/// A script that writes this file.
pub(crate) fn install(path: &str, text: &str) -> String {
    format!("install -Dm 644 /dev/stdin {path} << 'END'\n{text}END\n")
}

/// The host of a member in the status.
pub(crate) fn host_of(member: &Value) -> char {
    member["host_name"].as_str().unwrap().chars().next().unwrap()
}

pub(crate) fn eventually(what: &str, holds: impl FnMut() -> bool) {
    let has_come = poll(PATIENCE, Duration::from_millis(500), holds);
    assert!(has_come, "waited in vain for: {what}");
}

/// Whether a state comes in time. It asks often, so that the next step follows at once.
#[must_use]
pub(crate) fn comes_within(patience: Duration, holds: impl FnMut() -> bool) -> bool {
    poll(patience, Duration::from_millis(10), holds)
}

fn poll(patience: Duration, pause: Duration, mut holds: impl FnMut() -> bool) -> bool {
    let began = Instant::now();
    while !holds() {
        if began.elapsed() >= patience {
            return false;
        }
        thread::sleep(pause);
    }
    true
}

/// The shell blocks of a guide's section, once for each host that their first line names.
fn steps(guide: &str, section: &str) -> Vec<(char, String)> {
    let guides = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/guides");
    let page = fs::read_to_string(guides.join(guide)).unwrap();
    let text = page
        .split("\n## ")
        .find(|part| part.lines().next() == Some(section));
    let mut steps = Vec::new();
    for block in text.expect(section).split("```sh\n").skip(1) {
        let script = block.split("```").next().unwrap();
        let hosts = script.lines().next().and_then(|line| line.strip_prefix("# On "));
        let hosts = hosts.expect("a block names its hosts").split(" and ");
        steps.extend(hosts.map(|host| (host.parse().unwrap(), script.to_owned())));
    }
    assert!(!steps.is_empty(), "{section} has no commands");
    steps
}

#[test]
fn each_section_with_commands_is_followed_by_a_test() {
    let tests = [
        include_str!("site.rs"),
        include_str!("units.rs"),
        include_str!("containers.rs"),
        include_str!("projects.rs"),
    ]
    .concat();
    for page in [
        include_str!("../../../../docs/guides/units.md"),
        include_str!("../../../../docs/guides/containers.md"),
    ] {
        for section in page.split("\n## ").filter(|it| it.contains("```sh")) {
            let heading = section.lines().next().unwrap();
            assert!(tests.contains(&format!("{heading:?}")), "{heading}");
        }
    }
}
