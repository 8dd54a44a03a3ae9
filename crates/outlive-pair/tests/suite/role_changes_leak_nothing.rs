//! Neither the members nor the server keep anything for each change of role.

use std::process::Command;

use outlive_pair::{Member, Request, Role};

use crate::support::{Server, becomes, eventually, number, settled, within};

const NAME: &str = "role_changes_leak_nothing::threads_and_descriptors_do_not_grow_with_switchovers";
/// Set in a process that runs no other test.
const ALONE: &str = "OUTLIVE_TEST_ALONE";
const SWITCHOVERS: usize = 24;

fn counts() -> [usize; 2] {
    ["/proc/self/task", "/proc/self/fd"].map(|folder| std::fs::read_dir(folder).expect("procfs").count())
}

async fn switch(members: &mut [Member; 2], times: usize) {
    for _ in 0..times {
        within(members[0].switchover()).await.expect("handed over");
        members.reverse();
        becomes(&members[0], Role::Primary).await;
        becomes(&members[1], Role::Backup).await;
        number(&members[0], Request::plain("add 1"))
            .await
            .expect("served");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn threads_and_descriptors_do_not_grow_with_switchovers() {
    if std::env::var_os(ALONE).is_none() {
        let mut alone = Command::new(std::env::current_exe().expect("this program"));
        let ended = alone
            .args(["--exact", NAME])
            .env(ALONE, "1")
            .output()
            .expect("a process");
        let said = String::from_utf8_lossy(&ended.stdout);
        return assert!(said.contains("ok. 1 passed"), "{said}");
    }
    let server = Server::start();
    let first = server.member("pair", "a:1");
    settled(&first, Role::Primary).await;
    let mut members = [first, server.member("pair", "b:2")];
    settled(&members[1], Role::Backup).await;
    switch(&mut members, 2).await;
    let before = counts();
    switch(&mut members, SWITCHOVERS).await;
    eventually(|| {
        let mut pairs = counts().into_iter().zip(before);
        pairs
            .all(|(now, before)| now < before + SWITCHOVERS / 4)
            .then_some(())
    })
    .await;
}
