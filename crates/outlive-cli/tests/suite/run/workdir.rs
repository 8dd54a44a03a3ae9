//! A program that opens `./data/orders` finds its orders, or a person is told.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use super::{Host, Hosts};

/// It is passed in the environment, so that no argument names the directory.
const SHOP: &str = r#"mkdir -p data; touch data/orders; echo "orders: $(cat data/orders)"; exec sleep 1000"#;

impl Hosts {
    /// Hosts `a` and `b` have a folder with the shell `shop` each, and `a` has three orders.
    fn with_shops() -> Option<Self> {
        let hosts = Self::new()?;
        for host in ["a", "b"] {
            fs::create_dir_all(hosts.world.path(host).join("data")).unwrap();
            symlink("/bin/sh", hosts.world.path(host).join("shop")).unwrap();
        }
        hosts.write("a/data/orders", "3");
        Some(hosts)
    }

    fn shop_command(&self, host: &str, options: &[&str], shell: &str) -> Command {
        let mut command = self
            .world
            .command(["run", "--json", "--name", &self.name, "--size", "32MiB"]);
        command
            .args(["--dir", "data"])
            .args(options)
            .args(["--", shell, "-c", "eval $SHOP", "app"]);
        command.env("SHOP", SHOP).current_dir(self.world.path(host));
        command
    }

    fn shop(&self, host: &str, options: &[&str], shell: &str) -> Host {
        Host::of(&self.world, host, self.shop_command(host, options, shell))
    }
}

#[test]
fn an_unclear_folder_is_refused_and_the_answer_is_remembered() {
    let Some(hosts) = Hosts::with_shops() else { return };
    let mut refused = hosts.shop("a", &[], "./shop");
    refused.await_words("or `--workdir .` if it expects to start in");
    assert_eq!(refused.process.wait(), 1);
    // An installed program is no clearer.
    assert_eq!(hosts.shop("a", &[], "sh").process.wait(), 1);
    hosts
        .world
        .fails(&["region", "show", &hosts.name], 3, &hosts.name);

    let first = hosts.shop("a", &["--workdir", "."], "./shop");
    assert_eq!(first.process.line(), "orders: 3");
    let second = hosts.shop("b", &[], "./shop");
    second.await_event("standing_by", 1);
    first.end();
    assert_eq!(second.process.line(), "orders: 3");
    second.await_words("as its region remembers");
    second.await_event("running", 1);
    let unclear = hosts.shop_command("b", &["--enter"], "./shop").output().unwrap();
    assert!(String::from_utf8_lossy(&unclear.stderr).contains("unclear where the command"));
    let mut entered = hosts.shop_command("b", &["--enter", "--workdir", "."], "./shop");
    assert_eq!(
        entered.env("SHOP", "cat data/orders").output().unwrap().stdout,
        b"3"
    );
    second.end();

    hosts.write("b/data/orders", "4");
    assert_eq!(
        hosts.shop("b", &["--adopt"], "./shop").process.line(),
        "orders: 4"
    );
}

#[test]
fn an_argument_that_names_a_file_does_not_move_the_program_out_of_the_directory() {
    let Some(hosts) = Hosts::with_shops() else { return };
    hosts.write("b/app", "");
    let output = hosts
        .shop_command("b", &[], "sh")
        .env("SHOP", "echo paid > log")
        .output();
    assert!(output.unwrap().status.success());
    assert_eq!(hosts.read("b/data/log"), "paid\n");
}

#[test]
fn a_new_region_gets_the_folder_that_the_directory_remembers() {
    let Some(hosts) = Hosts::with_shops() else { return };
    let first = hosts.shop("a", &["--workdir", "."], "sh");
    first.await_event("running", 1);
    first.end();
    hosts.world.ok(&["region", "rename", &hosts.name, "lost"]);
    assert_eq!(hosts.shop("a", &["--adopt"], "sh").process.line(), "orders: 3");
}

#[test]
fn a_start_from_inside_the_directory_can_be_repeated_from_the_same_shell() {
    let Some(hosts) = Hosts::with_shops() else { return };
    let start = |folder: &str| {
        let mut command = hosts
            .world
            .command(["run", "--name", &hosts.name, "--size", "32MiB"]);
        command.args([
            "--dir",
            ".",
            "--",
            "sh",
            "-c",
            "cat orders; echo; exec sleep 1000",
        ]);
        command.current_dir(hosts.world.path(folder));
        Host::of(&hosts.world, "a", command)
    };
    // The shell's present folder has moved with the files.
    for folder in ["a/data", "a/data.outlive"] {
        let host = start(folder);
        assert_eq!(host.process.line(), "3");
        host.process.kill();
    }
    assert!(!hosts.world.path("a/data.outlive.outlive").exists());
}

#[test]
fn a_program_that_fails_in_the_directory_is_told_of_the_other_folder() {
    let Some(hosts) = Hosts::with_shops() else { return };
    let mut command = hosts.shop_command("b", &[], "sh");
    command.env("SHOP", "test -e shop");
    Host::of(&hosts.world, "b", command).await_words("add `--workdir .`");
}
