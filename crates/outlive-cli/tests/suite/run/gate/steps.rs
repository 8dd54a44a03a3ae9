//! Drives `steps.c`.

use std::io::Write;

use super::{Client, Host, Hosts, PATIENT, RETRANSMITS, eventually};

pub(super) const SCRIPT: &str = r#"exec "$OUT/steps""#;

pub(super) struct Steps<'a> {
    hosts: &'a Hosts,
    pub(super) host: Host,
    pub(super) client: Client,
}

impl<'a> Steps<'a> {
    pub(super) fn start(hosts: &'a Hosts, name: &str) -> Self {
        Self::on(hosts, || hosts.host_with(name, &PATIENT, SCRIPT))
    }

    /// Returns once a first write is confirmed.
    pub(super) fn on(hosts: &'a Hosts, start: impl FnOnce() -> Host) -> Self {
        hosts.compile("steps", include_str!("steps.c"));
        let host = start();
        assert_eq!(host.process.line(), "listens");
        let client = Client::udp("127.0.0.1:0", "127.0.0.1:7000");
        let steps = Self { hosts, host, client };
        steps.take("wr");
        steps.client.reply().unwrap();
        steps
    }

    pub(super) fn begin(&self, steps: &str) {
        self.hosts.write("done", "");
        (&self.client.0).write_all(steps.as_bytes()).unwrap();
    }

    pub(super) fn await_done(&self, steps: &str) {
        eventually(|| self.hosts.read("done") == steps);
    }

    pub(super) fn take(&self, steps: &str) {
        self.begin(steps);
        self.await_done(steps);
    }

    /// The steps that the program finishes while nothing can be committed.
    pub(super) fn without_unit(&self, steps: &str) -> String {
        self.hosts.serve.process.stop();
        self.begin(steps);
        assert!(!self.client.hears_within(RETRANSMITS), "{steps}");
        let done = self.hosts.read("done");
        self.hosts.resume_unit();
        self.await_done(steps);
        done
    }

    /// Returns once a write has not waited for its commit. A search for exits rests for a moment.
    pub(super) fn await_early_writes(&self) {
        eventually(|| self.without_unit("w") == "w");
    }
}
