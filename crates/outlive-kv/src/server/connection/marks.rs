//! What a connection tells its proxy with each reply: how far the stream is answered, and what a
//! successor must restore.

use std::mem::replace;

use bytes::{Bytes, BytesMut};

use super::Reader;
use crate::link::{Mark, Note};
use crate::reply::Reply;
use crate::request::encode;
use crate::server::answer::Answer;
use crate::server::auth::{self, USER};
use crate::server::replies::{Due, Owed};
use crate::server::subscriptions::Subscriptions;
use crate::sessions::pack;

/// The commands that can change what [`Reader::settings`] restores, beside those that end a watch.
const SETTERS: [&str; 7] = ["auth", "hello", "select", "client", "reset", "outlive", "watch"];

impl Reader {
    /// Adds the mark to a command's reply, if this connection is a link. Returns `None` for a
    /// command that only restores the connection, because the client has its reply already.
    pub(super) fn mark(&mut self, mut due: Due, mut notes: Vec<Note>, buffer: &BytesMut) -> Option<Due> {
        if self.proxied.is_none() {
            return Some(due);
        }
        self.adopt_session();
        let position = self.position(buffer);
        let is_restored = position >= self.proxied.as_ref()?.attach.restored;
        if self.peer.is_renewing && is_restored && !matches!(due.owed, Owed::Refused(_)) && !self.renew() {
            return Some(Due::notes(vec![Note::End]));
        }
        let (proxied, peer) = (self.proxied.as_mut()?, &mut self.peer);
        if position <= proxied.attach.answered {
            return match &due.owed {
                // The password has changed, for example.
                Owed::Now(reply) if reply.starts_with(b"-") && position <= proxied.attach.restored => {
                    Some(Due::notes(vec![Note::End]))
                }
                Owed::Now(_) => None,
                _ => Some(Due {
                    mark: Some(Mark::default()),
                    ..due
                }),
            };
        }
        if due.command == Some("reset") && peer.subscriptions.is_none() {
            notes.push(Note::UnsubscribedAll);
        }
        let has_subscribed = matches!(
            notes[..],
            [
                Note::Subscribed(_) | Note::Unsubscribed(_) | Note::UnsubscribedAll,
                ..
            ]
        );
        if has_subscribed {
            peer.cursor = peer.subscriptions.as_ref().and_then(Subscriptions::cursor);
        }
        if peer.transaction.is_refused() {
            notes.push(Note::Overlong);
        }
        due.kept = proxied.keeps.take();
        let is_watching = peer.transaction.is_watching();
        let has_ended_watch = replace(&mut proxied.is_watching, is_watching) && !is_watching;
        if proxied.settings.is_none()
            || has_ended_watch
            || has_subscribed
            || due.command.is_some_and(|it| SETTERS.contains(&it))
        {
            let settings = self.settings();
            let before = self.proxied.as_mut()?.settings.replace(settings.clone());
            if has_subscribed || before.as_ref() != Some(&settings) {
                notes.insert(0, self.settings_note(&settings));
            }
        }
        let peer = &self.peer;
        due.mark = Some(Mark {
            position,
            is_settled: !peer.transaction.is_open() && (peer.muted == 0 || peer.is_muted_for_good()),
            is_watching,
            is_last: false,
            notes,
        });
        Some(due)
    }

    /// Ends the restoring. Returns false for a subscriber that may have missed a message.
    fn renew(&mut self) -> bool {
        self.peer.is_renewing = false;
        let Some(subscriptions) = &self.peer.subscriptions else {
            return true;
        };
        if !subscriptions.renew(self.peer.cursor) {
            tracing::warn!(
                target: outlive_proto::events::TARGET,
                client = self.peer.id,
                "a subscriber is disconnected, because it may have missed a message while its proxy connected again"
            );
            return false;
        }
        let settings = Some(self.settings());
        self.proxied
            .iter_mut()
            .for_each(|it| it.settings.clone_from(&settings));
        true
    }

    /// What the proxy must learn with the messages that were just taken.
    pub(super) fn advance_cursor(&mut self) -> Option<Note> {
        let settings = self.proxied.as_ref()?.settings.as_ref()?;
        let cursor = self.peer.subscriptions.as_ref()?.cursor();
        (replace(&mut self.peer.cursor, cursor) != cursor).then(|| self.settings_note(settings))
    }

    /// These settings, and the command that restores the cursor.
    fn settings_note(&self, settings: &[u8]) -> Note {
        let command = |cursor| encode(&[b"OUTLIVE", &b"MESSAGES"[..], &pack(&cursor)]);
        Note::Settings([settings, &self.peer.cursor.map(command).unwrap_or_default()].concat())
    }

    /// The commands that make a new connection like this one, apart from its subscriptions.
    fn settings(&self) -> Vec<u8> {
        let (peer, mut commands) = (&self.peer, Vec::new());
        let mut add = |words: &[&[u8]]| commands.extend_from_slice(&encode(words));
        if let Some(password) = &peer.password {
            add(&[b"AUTH", USER, password]);
        }
        if peer.resp3 {
            add(&[b"HELLO", b"3"]);
        }
        let [name, library, version] = self.shared.clients.names(peer.id);
        let names: [(&[&[u8]], Bytes); 3] = [
            (&[b"CLIENT", b"SETNAME"], name),
            (&[b"CLIENT", b"SETINFO", b"LIB-NAME"], library),
            (&[b"CLIENT", b"SETINFO", b"LIB-VER"], version),
        ];
        for (command, name) in names.iter().filter(|(_, name)| !name.is_empty()) {
            add(&[command, &[&name[..]][..]].concat());
        }
        // This fails at a primary that wants a password which the client did not need here.
        if auth::is_given(&self.shared, peer) {
            add(&[b"SELECT", peer.database.to_string().as_bytes()]);
        }
        if let Some(session) = peer.session {
            add(&[b"OUTLIVE", b"SESSION", session.to_string().as_bytes()]);
        }
        if let Some(renewal) = peer.transaction.renewal() {
            add(&[b"OUTLIVE", b"WATCH", &pack(&renewal)]);
        }
        if peer.is_muted_for_good() {
            add(&[b"CLIENT", b"REPLY", b"OFF"]);
        }
        commands
    }
}

/// The subscriptions that an answer confirms or ends.
pub(super) fn subscriptions(answer: &Answer) -> Vec<Note> {
    let Answer::Messages(confirmations) = answer else {
        return Vec::new();
    };
    let note = |confirmation: &Reply| {
        let Reply::Array(fields) = confirmation else {
            return None;
        };
        let [Reply::Bulk(command), Reply::Bulk(name), _] = &fields[..] else {
            return None;
        };
        let renewal = |command: &[u8]| Vec::from(encode(&[command, name]));
        Some(match &command[..] {
            b"unsubscribe" => Note::Unsubscribed(renewal(b"subscribe")),
            b"punsubscribe" => Note::Unsubscribed(renewal(b"psubscribe")),
            b"sunsubscribe" => Note::Unsubscribed(renewal(b"ssubscribe")),
            command => Note::Subscribed(renewal(command)),
        })
    };
    confirmations.iter().filter_map(note).collect()
}
