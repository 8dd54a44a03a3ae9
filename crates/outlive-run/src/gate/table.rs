//! A gate's table in nftables. It is named after its queue; see [`TableName`].
//!
//! The table outlasts the supervisor, because the sockets of a killed service send their replies
//! again. It must also outlast `nft flush ruleset`, with which a firewall reloads. Since Linux 6.9,
//! the kernel guarantees both. Before that, a thread restores the table.

use std::io::{self, PipeReader, PipeWriter};
use std::os::fd::AsFd;
use std::sync::{Arc, Mutex, Weak};
use std::thread;

use netlink_packet_core::{NLM_F_APPEND, NLM_F_CREATE};
use netlink_packet_netfilter::nftables::{
    ChainAttribute, ChainMessage, Hook, HookNumber, NfTablesMessage, RuleAttribute, RuleMessage,
    TableAttribute, TableFlags, TableMessage,
};
use netlink_packet_netfilter::none::ControlMessage;
use netlink_packet_netfilter::{
    NetfilterHeader, NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily, NetfilterSubsystem,
};
use nix::libc::NFNLGRP_NFTABLES;
use outlive_directory::lock;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use rustix::net::{RecvFlags, netlink, recv, sockopt};

use super::rules::{self, CHAINS, Cgroups, Rule, Scope};
use crate::netlink::Netlink;

const PREFIX: &str = "outlive-";
/// Room for one transaction, which takes about a kilobyte for each container.
const TRANSACTION_BYTES: usize = 4 << 20;

/// The name of a table, which begins as in `outlive-40123`.
#[derive(Clone)]
pub(super) struct TableName {
    pub(super) queue: u16,
    text: String,
}

impl TableName {
    /// `nft` lists the end of this name as the start of a comment. So a saved ruleset declares
    /// another table, and also loads while the kernel lets only the gate change this one.
    pub(super) fn of_gate(queue: u16) -> Self {
        let text = format!("{PREFIX}{queue} {{ # gate");
        Self { queue, text }
    }

    fn parse(text: String) -> Option<Self> {
        let queue = text.strip_prefix(PREFIX)?.split(' ').next()?.parse().ok()?;
        Some(Self { queue, text })
    }
}

/// A connection to the nftables of one network namespace.
pub(super) struct Nftables(Netlink);

impl Nftables {
    pub(super) fn open() -> io::Result<Self> {
        let socket = Netlink::open(netlink::NETFILTER)?;
        // In a user namespace, the usual size must do.
        let _ = sockopt::set_socket_send_buffer_size_force(&socket, TRANSACTION_BYTES);
        Ok(Self(socket))
    }

    /// The tables of gates, and their copies from a saved ruleset.
    pub(super) fn tables(&self) -> io::Result<Vec<TableName>> {
        let request = NfTablesMessage::GetTable(TableMessage { attributes: vec![] });
        let attributes = self.dump(request)?.flat_map(|message| match message {
            NfTablesMessage::NewTable(table) => table.attributes,
            _ => Vec::new(),
        });
        let tables = attributes.filter_map(|attribute| match attribute {
            TableAttribute::Name(name) => TableName::parse(name),
            _ => None,
        });
        Ok(tables.collect())
    }

    /// The ids of the cgroups that a table covers. It has none if it is missing.
    pub(super) fn cgroups(&self, name: &TableName) -> io::Result<Vec<u64>> {
        let rules = self.dump(NfTablesMessage::GetRule(rule_in(name, Rule::new())))?;
        let cgroups = rules.filter_map(|message| match message {
            NfTablesMessage::NewRule(rule) => rules::cgroup_in(&rule.attributes),
            _ => None,
        });
        Ok(cgroups.collect())
    }

    pub(super) fn delete(&self, name: &TableName) -> io::Result<()> {
        self.commit([(NfTablesMessage::DeleteTable(table(name, None)), 0)])
    }

    /// Has the kernel check a table without creating it.
    pub(super) fn try_out(&self, queue: u16, scope: &Scope) -> io::Result<()> {
        // Removing a hook would drop the packets that wait at other gates.
        let chains = CHAINS.map(|(name, _)| (name, None));

        self.0.call(transaction(contents(
            &TableName::of_gate(queue),
            None,
            chains,
            scope,
        )))
    }

    /// Creates a table, or replaces its rules. No packet sees a state in between.
    fn write(&self, name: &TableName, flags: Option<TableFlags>, scope: &Scope) -> io::Result<()> {
        self.commit(contents(name, flags, CHAINS, scope))
    }

    fn commit(&self, changes: impl IntoIterator<Item = Change>) -> io::Result<()> {
        self.0
            .call(transaction(changes).chain([control(ControlMessage::BatchEnd)]))
    }

    fn dump(&self, request: NfTablesMessage) -> io::Result<impl Iterator<Item = NfTablesMessage>> {
        let replies = self.0.dump(for_both_families(request))?.into_iter();
        Ok(replies.filter_map(|reply| match reply.inner {
            NetfilterMessageInner::NfTables(message) => Some(message),
            _ => None,
        }))
    }
}

/// The table of a living gate. Dropping it leaves the table in the kernel.
pub(super) struct Table {
    written: Arc<Mutex<Written>>,
    /// Dropped to end the thread that restores the table.
    _restores: Option<PipeWriter>,
}

struct Written {
    nftables: Nftables,
    name: TableName,
    flags: Option<TableFlags>,
    scope: Scope,
}

impl Table {
    /// Creates a table that covers nothing yet, in this thread's network namespace.
    pub(super) fn create(queue: u16) -> io::Result<Self> {
        match Self::with_flags(queue, Some(TableFlags::Owner | TableFlags::Persisent)) {
            Err(error) if Errno::from_io_error(&error) == Some(Errno::OPNOTSUPP) => Self::restored(queue),
            created => created,
        }
    }

    /// Creates a table that any process may delete, and restores it when that happens.
    pub(super) fn restored(queue: u16) -> io::Result<Self> {
        let changes = Netlink::open(netlink::NETFILTER)?;
        changes.subscribe(NFNLGRP_NFTABLES)?;
        let (table, (end, restores)) = (Self::with_flags(queue, None)?, io::pipe()?);
        let written = Arc::downgrade(&table.written);
        let thread = thread::Builder::new().name("run-gate-table".to_owned());
        thread.spawn(move || keep_restoring(&written, &changes, &end))?;
        Ok(Self {
            _restores: Some(restores),
            ..table
        })
    }

    fn with_flags(queue: u16, flags: Option<TableFlags>) -> io::Result<Self> {
        let (nftables, scope) = (Nftables::open()?, Scope::default());
        let name = TableName::of_gate(queue);
        nftables.write(&name, flags, &scope)?;
        let written = Written {
            nftables,
            name,
            flags,
            scope,
        };
        Ok(Self {
            written: Arc::new(Mutex::new(written)),
            _restores: None,
        })
    }

    pub(super) fn cgroups(&self) -> Cgroups {
        lock(&self.written).scope.cgroups.clone()
    }

    /// Whether the rules match the cgroup with this id.
    pub(super) fn covers(&self, cgroup: u64) -> bool {
        lock(&self.written).scope.cgroups.has(cgroup)
    }

    /// Changes what it covers. After a failure, the table is as it was.
    pub(super) fn change(&self, change: impl FnOnce(&mut Scope)) -> io::Result<()> {
        let mut written = lock(&self.written);
        let mut scope = written.scope.clone();
        change(&mut scope);
        if scope != written.scope {
            written.nftables.write(&written.name, written.flags, &scope)?;
            written.scope = scope;
        }
        Ok(())
    }

    /// Call it when the table covers nothing.
    pub(super) fn delete(&self) -> io::Result<()> {
        let written = lock(&self.written);
        written.nftables.delete(&written.name)
    }
}

/// Looks at the table after each change of the ruleset, until the table's owner ends.
fn keep_restoring(written: &Weak<Mutex<Written>>, changes: &Netlink, end: &PipeReader) -> Option<()> {
    loop {
        let mut events = [changes.as_fd(), end.as_fd()].map(|it| PollFd::from_borrowed_fd(it, PollFlags::IN));
        rustix::io::retry_on_intr(|| poll(&mut events, None)).ok()?;
        while let Ok(_) | Err(Errno::NOBUFS) = recv(changes, &mut [0], RecvFlags::DONTWAIT) {}
        let written = written.upgrade()?;
        let Written {
            nftables,
            name,
            scope,
            ..
        } = &mut *lock(&written);
        let is_whole = nftables
            .cgroups(name)
            .is_ok_and(|found| found.len() == scope.cgroups.all().count());
        if !is_whole && nftables.write(name, None, scope).is_err() {
            // Writes now wait for their commits, until the gate has covered the service again.
            *scope = Scope::default();
        }
    }
}

/// A request with its flags.
type Change = (NfTablesMessage, u16);

fn contents(
    name: &TableName,
    flags: Option<TableFlags>,
    chains: rules::Chains,
    scope: &Scope,
) -> Vec<Change> {
    let mut changes = vec![(NfTablesMessage::NewTable(table(name, flags)), NLM_F_CREATE)];
    for (chain, hook) in chains {
        let mut attributes = vec![
            ChainAttribute::Table(name.text.clone()),
            ChainAttribute::Name(chain.to_owned()),
        ];
        attributes.extend(hook.map(|(number, priority)| {
            let number = Hook::Number(HookNumber::Inet(number));
            ChainAttribute::Hook(vec![number, Hook::Priority(priority.cast_unsigned())])
        }));
        changes.push((
            NfTablesMessage::NewChain(ChainMessage { attributes }),
            NLM_F_CREATE,
        ));
    }
    changes.push((NfTablesMessage::DeleteRule(rule_in(name, Rule::new())), 0));
    for rule in rules::of(scope, name.queue) {
        changes.push((
            NfTablesMessage::NewRule(rule_in(name, rule)),
            NLM_F_CREATE | NLM_F_APPEND,
        ));
    }
    changes
}

/// The kernel undoes a transaction that lacks its end.
fn transaction(changes: impl IntoIterator<Item = Change>) -> impl Iterator<Item = (NetfilterMessage, u16)> {
    let changes = changes
        .into_iter()
        .map(|(change, flags)| (for_both_families(change), flags));
    [control(ControlMessage::BatchBegin)].into_iter().chain(changes)
}

fn control(message: ControlMessage) -> (NetfilterMessage, u16) {
    let subsystem = u8::from(NetfilterSubsystem::NfTables).into();
    let header = NetfilterHeader::new(NetfilterProtoFamily::Unspec, 0, subsystem);
    (NetfilterMessage::new(header, message), 0)
}

fn for_both_families(message: NfTablesMessage) -> NetfilterMessage {
    NetfilterMessage::new(NetfilterHeader::new(NetfilterProtoFamily::Inet, 0, 0), message)
}

fn table(name: &TableName, flags: Option<TableFlags>) -> TableMessage {
    let mut attributes = vec![TableAttribute::Name(name.text.clone())];
    attributes.extend(flags.map(TableAttribute::Flags));
    TableMessage { attributes }
}

fn rule_in(name: &TableName, mut attributes: Rule) -> RuleMessage {
    attributes.push(RuleAttribute::Table(name.text.clone()));
    RuleMessage { attributes }
}
