//! A deploy that adds a field and a command, and its rollback. The Rust guide shows it.

use outlive_pair::{Moment, State};
use outlive_testing::Rehearsal;
use serde::{Deserialize, Serialize};

/// The released version.
mod v1 {
    use super::*;

    #[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
    pub(crate) struct Account {
        balance: u64,
    }

    #[derive(PartialEq, Serialize, Deserialize)]
    pub(crate) enum Command {
        Pay(u64),
    }

    impl State for Account {
        type Command = Command;
        type Query = ();
        type Reply = u64;

        fn apply(&mut self, command: Command, _: Moment) -> u64 {
            match command {
                Command::Pay(amount) => self.balance += amount,
            }
            self.balance
        }

        fn query(&self, (): (), _: Moment) -> u64 {
            self.balance
        }
    }
}

/// Charges a fee, and can refund it.
mod v2 {
    use super::*;

    #[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
    pub(crate) struct Account {
        balance: u64,
        #[serde(default)]
        fees: u64,
    }

    #[derive(PartialEq, Serialize, Deserialize)]
    pub(crate) enum Command {
        Pay(u64),
        RefundFees,
    }

    impl State for Account {
        type Command = Command;
        type Query = ();
        type Reply = u64;

        fn apply(&mut self, command: Command, _: Moment) -> u64 {
            match command {
                Command::Pay(amount) => {
                    self.balance += amount - 1;
                    self.fees += 1;
                }
                Command::RefundFees => self.balance += std::mem::take(&mut self.fees),
            }
            self.balance
        }

        fn query(&self, (): (), _: Moment) -> u64 {
            self.balance
        }
    }
}

/// Its new field has no default.
mod careless {
    use super::*;

    #[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
    pub(crate) struct Account {
        balance: u64,
        fees: u64,
    }

    #[derive(PartialEq, Serialize, Deserialize)]
    pub(crate) enum Command {
        Pay(u64),
    }

    impl State for Account {
        type Command = Command;
        type Query = ();
        type Reply = u64;

        fn apply(&mut self, command: Command, _: Moment) -> u64 {
            match command {
                Command::Pay(amount) => self.balance += amount,
            }
            self.balance
        }

        fn query(&self, (): (), _: Moment) -> u64 {
            self.balance
        }
    }
}

#[tokio::test]
async fn a_deploy_and_its_rollback_keep_the_balance() {
    let mut old = Rehearsal::<v1::Account>::start().await;
    old.call(v1::Command::Pay(1000)).await;

    let mut new = old.deploy::<v2::Account>().await;
    assert_eq!(new.query(()).await, 1000); // no fee on the old payment
    assert_eq!(new.call(v2::Command::Pay(10)).await, 1009);
    assert_eq!(new.call(v2::Command::RefundFees).await, 1010);

    let old = new.deploy::<v1::Account>().await;
    assert_eq!(old.query(()).await, 1010);
}

#[tokio::test]
#[should_panic(expected = "missing field `fees`")]
async fn a_deploy_that_cannot_read_the_state_fails() {
    let old = Rehearsal::<v1::Account>::start().await;
    old.deploy::<careless::Account>().await;
}
