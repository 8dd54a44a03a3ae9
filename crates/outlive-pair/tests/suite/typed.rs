//! Typed services: two versions of one program, and data of other programs.

use std::time::Duration;

use outlive::{RegionSpec, Session};
use outlive_pair::{CallError, JoinError, Pair, PairError, Request, Role, SessionId, State};
use outlive_testing::Rehearsal;

use crate::support::{Server, config, eventually, number, outside, settled, within};

/// The first version of a program.
mod old {
    use outlive_pair::{Moment, State};
    use serde::{Deserialize, Serialize};

    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
    pub(super) struct Stock {
        pub(super) pieces: u64,
    }

    #[derive(PartialEq, Serialize, Deserialize)]
    pub(super) enum Command {
        Add { pieces: u64 },
    }

    impl State for Stock {
        type Command = Command;
        type Query = ();
        type Reply = Stock;

        fn apply(&mut self, Command::Add { pieces }: Command, _at: Moment) -> Stock {
            self.pieces += pieces;
            self.clone()
        }

        fn query(&self, (): (), _at: Moment) -> Stock {
            self.clone()
        }
    }
}

/// The next version: stock has a value. `VERSION` decides whether the old program may continue from
/// its data.
mod new {
    use outlive_pair::{Moment, State};
    use serde::{Deserialize, Serialize};

    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
    pub(super) struct Stock<const VERSION: u32> {
        #[serde(default)]
        pub(super) value: u64,
        pub(super) pieces: u64,
    }

    #[derive(PartialEq, Serialize, Deserialize)]
    pub(super) enum Command {
        Add {
            #[serde(default)]
            price: u64,
            pieces: u64,
        },
    }

    impl<const VERSION: u32> State for Stock<VERSION> {
        type Command = Command;
        type Query = ();
        type Reply = Self;

        const VERSION: u32 = VERSION;

        fn apply(&mut self, Command::Add { price, pieces }: Command, _at: Moment) -> Self {
            self.value += price * pieces;
            self.pieces += pieces;
            self.clone()
        }

        fn query(&self, (): (), _at: Moment) -> Self {
            self.clone()
        }
    }
}

/// The state of another program.
mod other {
    use outlive_pair::{Moment, State};
    use serde::{Deserialize, Serialize};

    /// By its fields alone, any map could be decoded as this type.
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
    #[serde(default)]
    pub(super) struct Ledger {
        pub(super) entries: u64,
    }

    impl State for Ledger {
        type Command = u64;
        type Query = ();
        type Reply = u64;

        fn apply(&mut self, entries: u64, _at: Moment) -> u64 {
            self.entries += entries;
            self.entries
        }

        fn query(&self, (): (), _at: Moment) -> u64 {
            self.entries
        }
    }
}

type Compatible = new::Stock<1>;
type Incompatible = new::Stock<2>;

async fn join<S: State>(server: &Server, advertise: &str) -> Result<Pair<S>, JoinError> {
    within(Pair::join_with(server.session(), config("pair", advertise))).await
}

async fn joined<S: State>(server: &Server, advertise: &str, role: Role) -> Pair<S> {
    let pair = join(server, advertise).await.expect("it can serve");
    assert_eq!(pair.role().role, role);
    pair
}

async fn hand_over<S: State, T: State>(from: &Pair<S>, to: &Pair<T>) {
    within(from.switchover()).await.expect("handed over");
    let view = within(to.wait_until(|view| view.role == Role::Primary)).await;
    assert_eq!(view.role, Role::Primary, "{view:?}");
}

/// Adds pieces, as clients of the old program do.
async fn add(pair: &Pair<old::Stock>, session: SessionId, number: u64, pieces: u64) -> u64 {
    let command = old::Command::Add { pieces };
    let stock = within(pair.call(session, number, command)).await;
    stock.expect("carried out").pieces
}

#[tokio::test(flavor = "multi_thread")]
async fn both_members_are_upgraded_one_after_the_other_and_back() {
    let server = Server::start();
    let old_a: Pair<old::Stock> = joined(&server, "a:1", Role::Primary).await;
    let session = old_a.open_session().await.expect("a session");
    assert_eq!(add(&old_a, session, 1, 5).await, 5);

    let new_b: Pair<Compatible> = joined(&server, "b:2", Role::Backup).await;
    assert_eq!(add(&old_a, session, 2, 5).await, 10);
    hand_over(&old_a, &new_b).await;
    let buy = new::Command::Add { price: 3, pieces: 2 };
    let stock = within(new_b.call(session, 3, &buy)).await.expect("carried out");
    assert_eq!(stock, Compatible { value: 6, pieces: 12 });

    // Switch back to the old version. It continues without the fields that it does not know.
    let operator = server.session();
    let warns = |text: &str| {
        let pair = outside(|| operator.status()).ok()?.pairs.pop()?;
        pair.members
            .iter()
            .any(|it| it.warning.contains(text))
            .then_some(())
    };
    eventually(|| warns(r#"drops the field "value""#)).await;
    hand_over(&new_b, &old_a).await;
    let aside = format!("pair.before-{}", old_a.role().generation);
    eventually(|| warns(&aside)).await;
    let kept = outside(|| operator.backup(&aside)?.read_all()).expect("a region");
    let kept = kept.snapshot.expect("the state").bytes;
    assert_eq!(rmp_serde::from_slice(&kept).ok(), Some(stock));
    assert_eq!(add(&old_a, session, 4, 1).await, 13);
    hand_over(&old_a, &new_b).await;
    within(old_a.leave()).await;

    let new_a: Pair<Compatible> = joined(&server, "a:1", Role::Backup).await;
    hand_over(&new_b, &new_a).await;
    let stock = within(new_a.query(())).await.expect("a reply");
    assert_eq!(stock, Compatible { value: 0, pieces: 13 });
    // The request is repeated at another version of the program than the one that carried it out.
    let again = within(new_a.call(session, 3, &buy)).await.expect("remembered");
    assert_eq!(again.pieces, 12);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deploy_that_would_lose_a_field_is_announced_and_leaves_the_old_code_serving() {
    let server = Server::start();
    let whole: Pair<Compatible> = joined(&server, "a:1", Role::Primary).await;
    let stock = within(whole.submit(new::Command::Add { price: 3, pieces: 2 })).await;
    let short: Pair<old::Stock> = joined(&server, "b:2", Role::Backup).await;
    let (operator, loss) = (server.session(), r#"would drop the field "value""#);
    eventually(|| {
        let pair = outside(|| operator.status()).ok()?.pairs.pop()?;
        pair.members.iter().find(|it| it.warning.contains(loss)).map(drop)
    })
    .await;
    // The result depends on whether the successor has stopped by then.
    let _ = within(whole.switchover()).await;
    let stopped = within(short.wait_until(|_| false)).await.stopped;
    assert!(stopped.is_some_and(|why| why.contains(loss) && why.contains("VERSION")));
    within(whole.wait_until(|view| view.role == Role::Primary)).await;
    assert_eq!(within(whole.query(())).await, stock);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_program_does_not_go_on_from_newer_data_that_forbids_it() {
    let server = Server::start();
    let old_a: Pair<old::Stock> = joined(&server, "a:1", Role::Primary).await;
    let session = old_a.open_session().await.expect("a session");
    assert_eq!(add(&old_a, session, 1, 5).await, 5);
    let new_b: Pair<Incompatible> = joined(&server, "b:2", Role::Backup).await;
    // The old program may stop at the new one's first snapshot before this returns.
    let _ = within(old_a.switchover()).await;
    within(new_b.wait_until(|view| view.role == Role::Primary)).await;
    let buy = new::Command::Add { price: 3, pieces: 2 };
    within(new_b.call(session, 2, &buy)).await.expect("carried out");

    let upgrade = "the data is version 2 of `Stock`, and this program knows 1: upgrade it";
    let stopped = within(old_a.wait_until(|_| false)).await.stopped;
    assert_eq!(
        stopped,
        Some(format!("the service cannot restore its snapshot: {upgrade}"))
    );
    // The old program is refused both beside the new one and after that has left.
    let refused = join::<old::Stock>(&server, "a:1").await.err().expect("refused");
    assert!(refused.to_string().ends_with(upgrade), "{refused}");
    within(new_b.leave()).await;
    let refused = join::<old::Stock>(&server, "a:1").await.err().expect("refused");
    assert!(refused.to_string().ends_with(upgrade), "{refused}");

    let new_a: Pair<Incompatible> = joined(&server, "a:1", Role::Primary).await;
    let stock = within(new_a.query(())).await.expect("a reply");
    assert_eq!(stock, Incompatible { value: 6, pieces: 7 });
}

#[tokio::test(flavor = "multi_thread")]
async fn another_services_data_is_refused_by_name_and_left_alone() {
    let server = Server::start();
    let stock: Pair<old::Stock> = joined(&server, "a:1", Role::Primary).await;
    let session = stock.open_session().await.expect("a session");
    assert_eq!(add(&stock, session, 1, 5).await, 5);
    for _ in 0..2 {
        let refused = join::<other::Ledger>(&server, "b:2")
            .await
            .err()
            .expect("refused");
        let text = refused.to_string();
        assert!(
            text.contains("the data is a `Stock`, and this program keeps a `Ledger`"),
            "{text}"
        );
        // In the second round the region has no owner.
        within(stock.leave()).await;
    }
    let stock: Pair<old::Stock> = joined(&server, "a:1", Role::Primary).await;
    assert_eq!(add(&stock, session, 2, 1).await, 6);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_untyped_services_data_is_refused_and_left_alone() {
    let server = Server::start();
    let counter = server.member("pair", "a:1");
    settled(&counter, Role::Primary).await;
    assert_eq!(number(&counter, Request::plain("add 5")).await, Ok(5));
    for _ in 0..2 {
        let refused = join::<old::Stock>(&server, "b:2").await.err().expect("refused");
        assert!(refused.to_string().contains("not a typed service's"), "{refused}");
        within(counter.leave()).await;
    }
    let counter = server.member("pair", "a:1");
    settled(&counter, Role::Primary).await;
    assert_eq!(number(&counter, Request::plain("add 5")).await, Ok(10));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_region_that_is_no_pairs_is_refused() {
    let server = Server::start();
    let session: Session = server.session();
    let primary = session
        .create("pair", &RegionSpec::checkpoint(4 << 20))
        .and_then(|_| session.primary("pair", &outlive::OpenOptions::default()))
        .expect("a region");
    let saved = primary.save(b"a backup of something".to_vec());
    saved.and_then(outlive::Commit::wait).expect("saved");
    for closes in [Some(primary), None] {
        let refused = join::<old::Stock>(&server, "a:1").await.err().expect("refused");
        assert!(matches!(refused, JoinError::CannotServe { .. }), "{refused}");
        drop(closes.map(outlive::Primary::close));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_names_the_primary() {
    let server = Server::start();
    let _primary: Pair<old::Stock> = joined(&server, "a:1", Role::Primary).await;
    let backup: Pair<old::Stock> = joined(&server, "b:2", Role::Backup).await;
    let refused = within(backup.query(())).await.expect_err("a backup");
    assert_eq!((refused.is_retryable(), refused.primary()), (true, Some("a:1")));
    let primary = Some("a:1".to_owned());
    assert_eq!(refused, PairError::Call(CallError::NotPrimary { primary }));
}

/// A program whose commands and entries get a token in its next version.
mod tokens {
    use std::hash::{BuildHasher, RandomState};
    use std::time::Duration;

    use outlive_pair::{Effects, Moment, State};
    use serde::{Deserialize, Serialize};

    #[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
    pub(super) struct Old {}

    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
    pub(super) struct New {
        #[serde(default = "random")]
        pub(super) token: u64,
    }

    fn random() -> u64 {
        RandomState::new().hash_one(0) | 1 << 63
    }

    #[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
    pub(super) struct Shop<T>(Vec<T>);

    impl<T: Clone + Default + PartialEq + Serialize + for<'a> Deserialize<'a> + Send + Sync + 'static> State
        for Shop<T>
    {
        /// Adds so many entries, now or in an hour.
        type Command = (T, usize, bool);
        type Query = ();
        type Reply = Option<T>;

        fn apply_with(
            &mut self,
            (entry, count, is_later): Self::Command,
            _: Moment,
            effects: &mut Effects<Self>,
        ) -> Option<T> {
            match is_later {
                true => effects.schedule("add", Duration::from_secs(3600), (entry, count, false)),
                false => self.0.extend(vec![entry; count]),
            }
            None
        }

        fn query(&self, (): (), _: Moment) -> Option<T> {
            self.0.last().cloned()
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_default_of_a_new_field_in_a_timer_is_drawn_once() {
    use tokens::{New, Old, Shop};
    let mut old = Rehearsal::<Shop<Old>>::start().await;
    old.call((Old {}, 1, true)).await;
    let mut new = old.deploy::<Shop<New>>().await;
    new.advance(Duration::from_secs(3600)).await;
    let entry = new.query(()).await.expect("the timer has fired");
    new.kill().await;
    assert_eq!(new.query(()).await, Some(entry));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_state_that_its_new_fields_make_too_large_is_saved_before_it_is_served() {
    use tokens::{New, Old, Shop};
    let server = Server::start();
    let old: Pair<Shop<Old>> = joined(&server, "a:1", Role::Primary).await;
    within(old.submit((Old {}, 80_000, false)))
        .await
        .expect("carried out");
    within(old.leave()).await;
    let new: Pair<Shop<New>> = joined(&server, "b:2", Role::Primary).await;
    assert_eq!(new.metrics().snapshots, 1);
    let entry = within(new.query(())).await.expect("a reply");
    new.handle().member().crash().await;
    let next: Pair<Shop<New>> = join(&server, "a:1").await.expect("it can serve");
    within(next.wait_until(|view| view.role == Role::Primary)).await;
    assert_eq!(within(next.query(())).await, Ok(entry));
}
