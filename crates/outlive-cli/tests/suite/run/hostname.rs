//! `--hostname` gives the program the same name on each host.

use super::{Hosts, IDLES, eventually};

#[test]
fn the_program_its_check_and_entered_commands_see_the_name_and_the_host_keeps_its_own() {
    let Some(hosts) = Hosts::new() else { return };
    let real = || rustix::system::uname().nodename().to_owned();
    let before = real();
    let script = format!(r#"uname -n >> names; sync names; cp names "$OUT/seen"; {IDLES}"#);
    let options = ["--hostname", "queue", "--check", "test $(uname -n) = queue"];
    let (_first, second) = hosts.pair(&options, &script);
    eventually(|| hosts.read("seen") == "queue\n");
    hosts.switch_over();
    second.await_event("ready", 1);
    eventually(|| hosts.read("seen") == "queue\nqueue\n");
    let entered = ["run", "--name", &hosts.name, "--enter", "--", "uname", "-n"];
    assert_eq!(hosts.world.ok(&entered), b"queue\n");
    assert_eq!(real(), before);

    let _forgetful = hosts.host_with("c", &options[2..], &script);
    eventually(|| {
        hosts
            .status()
            .contains("--hostname (not given here, queue there)")
    });
}
