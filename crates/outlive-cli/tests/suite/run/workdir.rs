//! A program that opens `./data/orders` finds its orders, or a person is told.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use super::{Host, Hosts, eventually};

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
    refused.await_words("add `--workdir .` if it opens data/FILE");
    assert_eq!(refused.process.wait(), 1);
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
    let mut entered = hosts.shop_command("b", &["--enter"], "./shop");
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
fn data_that_is_made_anew_one_level_deeper_is_not_ok() {
    let Some(hosts) = Hosts::with_shops() else { return };
    let first = hosts.shop("a", &[], "sh");
    hosts.await_warning("data/data/orders in place of data/orders");
    first.end();
    let first = hosts.shop("a", &["--workdir", "."], "sh");
    assert_eq!(first.process.line(), "orders: 3");
    let _second = hosts.shop("b", &["--workdir", "."], "sh");
    eventually(|| hosts.status().starts_with("ok"));
}

#[test]
fn a_program_starts_where_its_module_is() {
    let Some(hosts) = Hosts::with_shops() else { return };
    hosts.write("a/app.py", "");
    let host = hosts.shop("a", &[], "sh");
    assert_eq!(host.process.line(), "orders: 3");
    hosts.await_warning("its code seems to be there");
}

#[test]
fn a_program_that_fails_in_the_directory_is_told_of_the_other_folder() {
    let Some(hosts) = Hosts::with_shops() else { return };
    let mut command = hosts.shop_command("a", &[], "sh");
    command.env("SHOP", "test -e shop");
    Host::of(&hosts.world, "a", command).await_words("add `--workdir .`");
}
