//! Times of day in a pair whose own time is far from its host's.

use outlive_pair::{Journalled, Moment, Service, Turn};

use super::{Kv, encode};

const HOST_MS: u64 = 1_800_000_000_000;

/// A primary, and a backup that applies its journal.
struct Two {
    members: [Kv; 2],
    turn: Turn,
}

impl Two {
    fn ahead_by(ahead_ms: i64) -> Self {
        let mut turn = Turn::new(Moment {
            unix_ms: HOST_MS.saturating_add_signed(ahead_ms),
        });
        turn.ahead_ms = ahead_ms;
        let members = Default::default();
        Self { members, turn }
    }

    fn ask(&mut self, command: &str) -> String {
        let [primary, backup] = &mut self.members;
        let request = encode(&Vec::from_iter(command.split(' ')));
        let led = primary.lead(&request, self.turn).expect("it does not wait");
        match &led.journalled {
            Journalled::Request => drop(backup.follow(&request, self.turn.at).unwrap()),
            Journalled::Instead(entry) => drop(backup.follow(entry, self.turn.at).unwrap()),
            Journalled::Nothing | Journalled::Read => {}
        }
        assert_eq!(primary, backup, "after {command}");
        String::from_utf8_lossy(&led.reply).replace("\r\n", " ")
    }
}

#[test]
fn a_time_of_day_is_that_of_the_host_in_arguments_and_replies() {
    for ahead_ms in [-86_400_000, 0, 86_400_000] {
        let mut two = Two::ahead_by(ahead_ms);
        for command in [
            "set k exat exat 1800003600",
            "set k v PXAT 1 PXAT 1800003600000 get",
            "set k v ex 3600",
            "getex k exat 1800003600",
            "expireat k 1800003600 nx",
            "pexpireat k 1800003600000",
            "outlive.exec 0 3 expireat k 1800003600 1 time",
            "eval redis.call('expireat','k',redis.call('time')[1]+3600) 0",
        ] {
            two.ask("set k v");
            two.ask(command);
            assert_eq!(two.ask("ttl k"), ":3600 ", "{command}, {ahead_ms} ms ahead");
            assert_eq!(two.ask("expiretime k"), ":1800003600 ");
            assert_eq!(two.ask("pexpiretime k"), ":1800003600000 ");
        }
        assert_eq!(two.ask("time"), "*2 $10 1800000000 $1 0 ");
        assert!(two.ask("set k v exat 0").contains("invalid expire time"));
        two.ask("expireat k 1799999999");
        assert_eq!(two.ask("exists k"), ":0 ");

        two.ask("xadd s 1-1 f v");
        for id in ["1800000000000-0", "1800000000000-1"] {
            assert_eq!(two.ask("xadd s maxlen ~ 9 * f *"), format!("$15 {id} "));
        }
        two.ask("xgroup create s g 0");
        two.ask("xclaim s g c 0 1-1 force time 1799999999223");
        assert!(two.ask("xpending s g - + 1").contains(":777 "));
    }
}
