//! The unit comes back without the pair's region, or with an older copy of it, while the members
//! still have the state.

use std::fs;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use outlive_pair::{CallError, Member, Request, Role, SessionId};
use outlive_unit::Unit;
use tokio::task::block_in_place;

use crate::support::{Server, ask, becomes, config, eventually, open_session, settled, within};

/// A unit whose medium the test can replace by another file between two starts.
struct Media {
    folder: tempfile::TempDir,
    name: Arc<Mutex<&'static str>>,
}

impl Media {
    fn new() -> (Self, Server) {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let name = Arc::new(Mutex::new("unit.media"));
        let (chosen, path) = (Arc::clone(&name), folder.path().to_owned());
        let server = Server::with(move |options| {
            let path = path.join(*chosen.lock().expect("no panic"));
            let media = format!("file:{},size=64MiB", path.display());
            Unit::open(&media.parse().expect("a medium"), options).expect("a unit")
        });
        (Self { folder, name }, server)
    }

    fn serve_from(&self, name: &'static str) {
        *self.name.lock().expect("no panic") = name;
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }
}

fn on_memory() -> Server {
    Server::with(|options| {
        Unit::open(&"memory:size=64MiB".parse().expect("a medium"), options).expect("a unit")
    })
}

async fn pair(server: &Server) -> [Member; 2] {
    let first = server.member("pair", "a:1");
    settled(&first, Role::Primary).await;
    let second = server.member("pair", "b:2");
    settled(&second, Role::Backup).await;
    [first, second]
}

/// Adds under a session, so that no addition is counted twice.
struct Client {
    session: SessionId,
    number: u64,
}

impl Client {
    async fn of(members: &[Member]) -> Self {
        let session = open_session(members).await;
        Self { session, number: 0 }
    }

    /// Adds one, `times` times. Returns the final value.
    async fn add(&mut self, members: &[Member], times: u64) -> String {
        let mut value = Vec::new();
        for _ in 0..times {
            self.number += 1;
            value = ask(members, &Request::numbered(self.session, self.number, "add 1")).await;
        }
        String::from_utf8(value).expect("a number")
    }
}

/// Waits until the backup has read everything.
async fn caught_up(members: &[Member; 2]) {
    let sequence = members[0].metrics().sequence;
    eventually(|| (members[1].metrics().sequence >= sequence).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_memory_unit_gets_the_state_back_from_its_last_owner() {
    let mut server = on_memory();
    let members = pair(&server).await;
    let mut client = Client::of(&members).await;
    for round in 1..=2 {
        client.add(&members, 10).await;
        server.restart();
        let value = (round * 10).to_string().into_bytes();
        assert_eq!(ask(&members, &Request::plain("get")).await, value);
        // The backup follows in the new region, and takes over there.
        becomes(&members[1], Role::Backup).await;
    }
    let [first, second] = members;
    drop(first);
    becomes(&second, Role::Primary).await;
    assert_eq!(ask(&[second], &Request::plain("get")).await, b"20");
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_serves_an_empty_region_where_the_medium_is_missing() {
    let (media, mut server) = Media::new();
    let members = pair(&server).await;
    let mut client = Client::of(&members).await;
    assert_eq!(client.add(&members, 20).await, "20");
    server.stop();
    media.serve_from("another.media");
    server.resume();
    for member in &members {
        becomes(member, Role::Holding).await;
        let refused = within(member.call(Request::plain("add 1"))).await;
        let Err(CallError::RegionMissing { why }) = &refused else {
            panic!("{refused:?}");
        };
        assert!(why.contains("is gone") && why.contains("outlive rehome"), "{why}");
    }
    // A member without a state waits, too.
    let third = server.member("pair", "c:3");
    let session = server.session();
    let made = tokio::task::spawn_blocking(move || session.regions().map(|regions| regions.len()));
    assert_eq!(made.await.expect("no panic").ok(), Some(0));
    assert_ne!(third.role().role, Role::Primary);
    drop(third);

    server.stop();
    media.serve_from("unit.media");
    server.resume();
    assert_eq!(client.add(&members, 1).await, "21", "it is back");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_member_leaves_an_empty_region_to_the_one_that_has_the_state() {
    let (media, mut server) = Media::new();
    let members = pair(&server).await;
    let mut client = Client::of(&members).await;
    client.add(&members, 20).await;
    server.stop();
    media.serve_from("another.media");
    server.resume();
    for member in &members {
        becomes(member, Role::Holding).await;
    }
    // The first step of a rehoming.
    let session = server.session();
    let spec = config("pair", "a:1").region.expect("members can make it");
    block_in_place(|| session.create("pair", &spec)).expect("created");
    let third = server.member("pair", "c:3");
    let decided = within(third.wait_until(|view| view.role != Role::Starting)).await;
    assert_eq!(decided.role, Role::Holding);
    eventually(|| block_in_place(|| session.rehome("pair", Duration::from_secs(5))).ok()).await;
    becomes(&third, Role::Backup).await;
    assert_eq!(client.add(&members, 1).await, "21");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operators_word_moves_the_state_to_the_new_medium() {
    let (media, mut server) = Media::new();
    let members = pair(&server).await;
    let mut client = Client::of(&members).await;
    assert_eq!(client.add(&members, 20).await, "20");
    server.stop();
    media.serve_from("another.media");
    server.resume();
    for member in &members {
        becomes(member, Role::Holding).await;
    }
    let session = server.session();
    let rehomed =
        tokio::task::spawn_blocking(move || session.rehome("pair", std::time::Duration::from_secs(60)));
    let rehomed = rehomed.await.expect("no panic").expect("it is written");
    assert_eq!(rehomed.primary, "a:1", "the last owner has everything");
    assert_eq!(client.add(&members, 1).await, "21");
    becomes(&members[1], Role::Backup).await;
    let [first, second] = members;
    drop(first);
    assert_eq!(ask(&[second], &Request::plain("get")).await, b"21");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_copy_of_the_medium_gets_the_newer_state() {
    for changes_hands in [false, true] {
        let (media, mut server) = Media::new();
        let mut members = pair(&server).await;
        let mut client = Client::of(&members).await;
        client.add(&members, 10).await;
        server.stop();
        fs::copy(media.path("unit.media"), media.path("copy.media")).expect("copied");
        server.resume();
        client.add(&members, 10).await;
        if changes_hands {
            within(members[0].switchover()).await.expect("handed over");
            members.reverse();
            becomes(&members[1], Role::Backup).await;
        }
        client.add(&members, 30).await;
        caught_up(&members).await;
        server.stop();
        fs::rename(media.path("copy.media"), media.path("unit.media")).expect("put back");
        server.resume();
        let value = client.add(&members, 1).await;
        assert_eq!(value, "51", "changes hands: {changes_hands}");
        // A new member gets the state from the region.
        let [first, second] = members;
        within(first.leave()).await;
        within(second.leave()).await;
        let next = server.member("pair", "c:3");
        becomes(&next, Role::Primary).await;
        assert_eq!(ask(&[next], &Request::plain("get")).await, b"51");
    }
}

/// The new member starts together with the unit and finds the copy first. It could be primary if
/// the copy has no owner, and otherwise the owner's backup.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_a_state_leaves_an_older_copy_to_members_with_one() {
    for is_owned in [false, true] {
        let (media, mut server) = Media::new();
        let mut members = pair(&server).await;
        if !is_owned {
            for member in &members {
                within(member.leave()).await;
            }
        }
        server.stop();
        fs::copy(media.path("unit.media"), media.path("copy.media")).expect("copied");
        server.resume();
        if !is_owned {
            members = pair(&server).await;
        }
        let mut client = Client::of(&members).await;
        client.add(&members, 10).await;
        caught_up(&members).await;
        server.stop();
        fs::rename(media.path("copy.media"), media.path("unit.media")).expect("put back");
        server.resume();
        let newcomer = server.member("pair", "c:3");
        becomes(&newcomer, Role::Backup).await;
        let [first, second] = members;
        let value = client.add(&[newcomer, first, second], 1).await;
        assert_eq!(value, "11", "the copy is owned: {is_owned}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_member_waits_for_a_backup_that_has_the_only_copy_and_says_so() {
    a_new_member_waits_for_the_only_copy(false).await;
}

/// The member with the only copy owns the region for a moment, whenever it compares it again.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_member_that_follows_a_passing_owner_waits_for_the_only_copy_too() {
    a_new_member_waits_for_the_only_copy(true).await;
}

async fn a_new_member_waits_for_the_only_copy(finds_owner: bool) {
    let (media, mut server) = Media::new();
    let members = pair(&server).await;
    let mut client = Client::of(&members).await;
    server.stop();
    fs::copy(media.path("unit.media"), media.path("copy.media")).expect("copied");
    server.resume();
    client.add(&members, 100).await;
    caught_up(&members).await;
    server.stop();
    let [first, second] = members;
    drop(first);
    fs::rename(media.path("copy.media"), media.path("unit.media")).expect("put back");
    server.resume();
    becomes(&second, Role::Holding).await;

    let session = server.session();
    let open = || {
        block_in_place(|| {
            session
                .declaring(outlive::layers::Declaration::maintenance())
                .primary("pair", &Default::default())
                .ok()
        })
    };
    let passing = match finds_owner {
        true => Some(eventually(open).await),
        false => None,
    };
    let newcomer = server.member("pair", "c:3");
    if let Some(passing) = passing {
        becomes(&newcomer, Role::Backup).await;
        block_in_place(|| passing.close()).expect("closed");
    }
    eventually(|| {
        assert_ne!(newcomer.role().role, Role::Primary);
        newcomer.waits_for().filter(|why| why.contains("b:2 has them"))
    })
    .await;
    // Both members try again several times during this pause, and leave the generation alone.
    let generation = || session.describe("pair").expect("it exists").generation;
    eventually(|| {
        block_in_place(|| {
            let before = generation();
            std::thread::sleep(Duration::from_secs(3));
            (generation() == before).then_some(())
        })
    })
    .await;
    block_in_place(|| session.rehome("pair", Duration::from_secs(60))).expect("it is written");
    assert_eq!(client.add(&[newcomer, second], 1).await, "101");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_member_takes_no_other_units_region() {
    let (media, mut server) = Media::new();
    let remembering = |rehome| {
        let mut config = config("pair", "a:1");
        config.remember_in = Some(media.path("state/pair.json"));
        config.rehome = rehome;
        config
    };
    let member = server.member_with(remembering(false));
    settled(&member, Role::Primary).await;
    ask(std::slice::from_ref(&member), &Request::plain("add 5")).await;
    eventually(|| media.path("state/pair.json").exists().then_some(())).await;
    within(member.leave()).await;
    server.stop();
    media.serve_from("another.media");
    server.resume();

    let member = server.member_with(remembering(false));
    becomes(&member, Role::Holding).await;
    let missing = member.missing().expect("it says what is missing");
    assert!(missing.contains("--discard-state"), "{missing}");
    within(member.leave()).await;
    let member = server.member_with(remembering(true));
    becomes(&member, Role::Primary).await;
    assert_eq!(ask(&[member], &Request::plain("get")).await, b"0");
}

/// The other history is longer, and has the same or a later generation.
#[tokio::test(flavor = "multi_thread")]
async fn members_keep_their_state_if_another_pair_has_served_from_an_older_copy() {
    for other_owners in 1..=2 {
        let (media, mut server) = Media::new();
        let serve = async |server: &Server, additions| {
            let member = [server.member("pair", "a:1")];
            Client::of(&member).await.add(&member, additions).await;
            within(member[0].leave()).await;
        };
        serve(&server, 1).await;
        server.stop();
        fs::copy(media.path("unit.media"), media.path("copy.media")).expect("copied");
        media.serve_from("copy.media");
        server.resume();
        for _ in 0..other_owners {
            serve(&server, 50).await;
        }
        media.serve_from("unit.media");
        server.restart();
        let members = pair(&server).await;
        let mut client = Client::of(&members).await;
        assert_eq!(client.add(&members, 3).await, "4");
        let [first, second] = members;
        within(second.leave()).await;
        // A backup knows from the primary's heartbeat what is committed.
        let mut reader = block_in_place(|| server.session().backup("pair")).expect("opened");
        eventually(|| {
            block_in_place(|| reader.read_new()).expect("read");
            reader.lineage().last().filter(|last| last.generation == 2)
        })
        .await;
        let members = [first, server.member("pair", "b:2")];
        settled(&members[1], Role::Backup).await;
        caught_up(&members).await;

        media.serve_from("copy.media");
        server.restart();
        for member in &members {
            eventually(|| {
                member
                    .missing()
                    .filter(|why| why.contains(outlive::status::Condition::Forked.words()))
            })
            .await;
        }
        let session = server.session();
        eventually(|| block_in_place(|| session.rehome("pair", Duration::from_secs(60))).ok()).await;
        assert_eq!(client.add(&members, 1).await, "5");
        becomes(&members[1], Role::Backup).await;
    }
}
