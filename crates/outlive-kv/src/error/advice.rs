//! What to do in place of the commands for operators that a pair lacks.

/// Names with their advice. A subcommand follows its command.
const ADVICE: &[(&[&str], &str)] = &[
    (
        &["save", "bgsave", "bgrewriteaof", "lastsave"],
        "each write is committed before its reply; `outlive backup` makes a copy",
    ),
    (
        &["failover", "sentinel failover", "replicaof", "slaveof"],
        "`outlive switchover` moves the primary",
    ),
    (&["shutdown"], "`outlive stop` ends a pair"),
    (&["slowlog", "latency"], "see INFO commandstats"),
    (&["memory stats", "memory doctor"], "see INFO memory"),
    (&["sync", "psync", "migrate"], "`outlive kv-copy` moves data"),
    (&["config set", "config rewrite"], "see `outlive kv --help`"),
    (&["acl"], "there is one user, with --password-file"),
    (&["cluster"], "connect as to Redis Sentinel"),
];

/// The end of the error for this command. It is empty if there is no advice.
pub(crate) fn advice(command: &str) -> String {
    let is_it = |name: &&str| name.eq_ignore_ascii_case(command);
    let found = ADVICE.iter().find(|(names, _)| names.iter().any(is_it));
    found.map_or_else(String::new, |(_, advice)| format!(" ({advice})"))
}
