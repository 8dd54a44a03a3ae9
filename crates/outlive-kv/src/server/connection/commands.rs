//! The path of one command: what it asks for, and how its reply comes about.

use std::sync::atomic::Ordering::Relaxed;

use bytes::{Bytes, BytesMut};
use outlive_pair::{CallError, Request};

use super::{Reader, marks};
use crate::commands::blocking::Blocking;
use crate::commands::{Args, Call, Command, Handler, is_word, unknown};
use crate::error::CommandError;
use crate::link::{Mark, Note};
use crate::reply::Reply;
use crate::request::{length_of_head, prefixed, words};
use crate::server::answer::Answer;
use crate::server::peer::Face;
use crate::server::replies::{Doubt, Due, Owed, Unanswered};
use crate::server::resp3::Shape;
use crate::server::subscriptions::Subscriptions;
use crate::server::{auth, failure, info, inquiries, local, multi, pipeline, proxies, sentinel, subscribe};
use crate::sessions::SUPERSEDED;
use crate::watches::Name;

const NOT_HTTP: CommandError = CommandError::text("ERR this port speaks the Redis protocol, and not HTTP");

impl Reader {
    /// Executes one command, and with a read those that follow it in `buffer`. Returns the reply,
    /// and whether the connection continues.
    pub(super) async fn carry_out(&mut self, request: Bytes, buffer: &mut BytesMut) -> (Option<Due>, bool) {
        let words = words(&request).expect("the framer returns only requests");
        let answer = self.answer(&request, &words, buffer);
        let mut answer = answer.unwrap_or_else(|error| Answer::Now(error.into()));
        if let Answer::Now(Reply::Error(_)) = answer {
            let local = local::find(words[0]).map(|command| command.name);
            self.peer.command = local.or_else(|| Some(Command::find(words[0])?.name));
        }
        // The reply to `HELLO 3` is already in RESP3.
        let shape = self.peer.resp3.then(|| match &mut answer {
            Answer::Exec(exec) => std::mem::replace(&mut exec.shape, Shape::Plain),
            _ => Shape::of(&words),
        });
        let inserts = match &mut answer {
            Answer::Exec(exec) if !exec.inquiries.is_empty() => {
                let inquiries = std::mem::take(&mut exec.inquiries);
                Box::pin(inquiries::answer(&self.shared, &mut self.peer, inquiries)).await
            }
            _ => Vec::new(),
        };
        let is_muted = self.peer.take_muted() && !matches!(answer, Answer::Messages(_));
        if matches!(answer, Answer::Messages(_))
            && (self.peer.subscriptions.as_ref()).is_some_and(Subscriptions::needs_tick)
        {
            Box::pin(subscribe::tick(&self.shared)).await;
        }
        // The reply to the command that attaches a link is not in a frame yet.
        let was_proxied = self.proxied.is_some();
        let (mut notes, answer) = match was_proxied {
            true => (marks::subscriptions(&answer), self.number(answer, buffer).await),
            false => (Vec::new(), Ok(answer)),
        };
        let (owed, goes_on) = match answer {
            Ok(answer) => self.owe_for(answer, buffer).await,
            Err(instead) => instead,
        };
        let command = self.peer.command;
        let due = Due {
            shape,
            inserts,
            command,
            is_muted,
            ..owed.into()
        };
        if !was_proxied {
            return (Some(due), goes_on);
        }
        notes.extend((!goes_on).then_some(Note::End));
        let due = self.mark(due, notes, buffer);
        let ends = |due: &Due| due.mark.as_ref().is_some_and(Mark::ends);
        let goes_on = goes_on && !due.as_ref().is_some_and(ends);
        (due, goes_on)
    }

    async fn owe_for(&mut self, answer: Answer, buffer: &mut BytesMut) -> (Owed, bool) {
        let now = |reply: Reply| Owed::Now(reply.to_vec());
        let owed = match answer {
            Answer::Now(reply) => now(reply),
            Answer::Close(reply) => return (now(reply), false),
            // Boxed, because its future would make that of every command larger.
            Answer::Block(command) => return Box::pin(self.block(command, buffer)).await,
            Answer::Messages(messages) => Owed::Now(messages.iter().flat_map(Reply::to_vec).collect()),
            Answer::Dismiss => Owed::Refused(1),
            Answer::Send(request, doubt) => self.send(request, 1, doubt, ()).await,
            Answer::Read(request) => self.send(request, 1, Doubt::Tell, ()).await,
            Answer::Numbered(request, watch) => self.send(request, 1, Doubt::Tell, watch).await,
            Answer::Series(request, reads) => {
                let permits = self.in_series.clone().acquire_many_owned(reads).await;
                self.send(request, reads as usize, Doubt::Tell, permits).await
            }
            Answer::Exec(exec) => match exec.request {
                Some(request) => {
                    self.send(Request::plain(request), 1, Doubt::Tell, exec.watch)
                        .await
                }
                None => now(Reply::NilArray),
            },
            Answer::Watch(keys) => {
                let (shared, database) = (&self.shared, self.peer.database);
                let names = keys.iter().map(|key| Name::new(database, key)).collect();
                match (self.peer.transaction).watch(
                    &shared.watches,
                    database,
                    &keys,
                    shared.max_request_bytes,
                ) {
                    Ok(request) => self.watch(request, names).await,
                    Err(error) => now(error.into()),
                }
            }
            Answer::RenewWatch(renewal) => {
                let request = self.peer.transaction.renew_watch(&self.shared.watches, &renewal);
                self.watch(request, renewal.names).await
            }
            Answer::OpenSession => match self.shared.member.open_session().await {
                Ok(id) => {
                    self.peer.session = Some(id);
                    now(Reply::bulk(id.to_string()))
                }
                Err(error) if self.proxied.is_some() && self.is_ended_by(&error, Doubt::Tell) => {
                    Owed::Refused(1)
                }
                Err(error) => now(failure::reply(error)),
            },
            Answer::Claim(known) => tokio::select! {
                claim = proxies::claim(&self.shared, known) => now(claim),
                _ = self.stopped.wait_for(|stopped| *stopped) => return (Owed::Refused(1), false),
            },
            Answer::Attach(attach) => {
                self.attach(*attach, buffer);
                now(Reply::OK)
            }
            Answer::Info(sections) => now(info::reply(&self.shared, self.peer.face, &sections).await),
            Answer::Sentinel(words) => now(sentinel::reply(&self.shared, self.peer.face, &words)
                .await
                .unwrap_or_else(Reply::from)),
        };
        (owed, true)
    }

    fn answer(
        &mut self,
        request: &[u8],
        words: Args<'_>,
        buffer: &mut BytesMut,
    ) -> Result<Answer, CommandError> {
        if self.peer.standing.is_dismissed() {
            return Ok(Answer::Dismiss);
        }
        // A web page or a webhook can send HTTP to this port, and its body must not run. The first
        // line of a `POST` and one header of any request come before that.
        if is_word(words[0], "post") || is_word(words[0], "host:") {
            return Ok(Answer::Close(NOT_HTTP.into()));
        }
        if !auth::admits(&self.shared, &self.peer, words) {
            return Err(CommandError::NoAuthentication);
        }
        subscribe::admits(&self.peer, words[0])?;
        let local = local::find(words[0]);
        if self.peer.transaction.is_open() && !local.is_some_and(|command| command.is_immediate) {
            return multi::queue(&self.shared, &mut self.peer, words, local.is_some());
        }
        if let Some(command) = local {
            self.peer.command = Some(command.name);
            return command.answer(&self.shared, &mut self.peer, words);
        }
        if self.peer.face == Face::Sentinel {
            return Err(unknown(words[0], &words[1..]));
        }
        let call = Call::resolve(words)?;
        let command = call.command;
        if command.is_internal() {
            return Err(unknown(words[0], &words[1..]));
        }
        self.peer.command = Some(command.name);
        // A request that is too long, or has a prefix such as `outlive.in`, does not wait.
        if request.len() <= self.shared.max_request_bytes
            && call.words.len() == words.len()
            && let Some(blocking) = Blocking::parse(&call)?
        {
            return Ok(Answer::Block(blocking));
        }
        if command.is_plain_read()
            && self.peer.muted == 0
            && (self.proxied.as_ref()).is_none_or(|it| it.skips_reads(self.link.answered.load(Relaxed)))
            && let Some(series) = pipeline::take_series(&self.shared, &self.peer, (request, words), buffer)
        {
            return Ok(series);
        }
        let address = command.address(self.peer.database, self.peer.resp3);
        let request = match address.is_empty() {
            true => Request::plain(request),
            false => Request::plain(prefixed(
                &address,
                words.len(),
                &request[length_of_head(request).1..],
            )),
        };
        Ok(match command.handler {
            Handler::Read(_) => Answer::Read(request),
            Handler::Step(_) => Answer::Send(request, Doubt::Disconnect),
            _ => Answer::Send(request, Doubt::Tell),
        })
    }

    /// Whether the connection ends in place of this error. A proxy gets no error that a repetition
    /// at the next primary would avoid.
    pub(super) fn is_ended_by(&self, error: &CallError, doubt: Doubt) -> bool {
        self.peer.standing.is_ended_by(error) || self.doubt(doubt).hides(error)
    }

    fn doubt(&self, usual: Doubt) -> Doubt {
        if self.proxied.is_some() {
            Doubt::Disconnect
        } else {
            usual
        }
    }

    /// Begins to watch keys. Later commands wait until the primary reports their changes.
    async fn watch(&mut self, request: Bytes, names: Vec<Name>) -> Owed {
        match self.shared.member.call(Request::plain(request)).await {
            Ok(_) => self.peer.transaction.confirm(names),
            Err(error) if self.is_ended_by(&error, Doubt::Tell) => return Owed::Refused(1),
            Err(error) => return Owed::Now(failure::reply(error).to_vec()),
        }
        Owed::Now(Reply::OK.to_vec())
    }

    /// Passes a request with so many commands to the pair, and keeps `held` until it is answered.
    pub(super) async fn send(
        &mut self,
        request: Request,
        commands: usize,
        doubt: Doubt,
        held: impl Send + 'static,
    ) -> Owed {
        let reply = match self.shared.member.send_for(self.peer.id, request).await {
            Ok(reply) => reply,
            Err(error) if self.is_ended_by(&error, doubt) => return Owed::Refused(commands),
            Err(error) => return Owed::Now(failure::bytes(Err(error), commands)),
        };
        self.shared.further_reads.add(commands - 1);
        self.peer.standing.was_served = true;
        let (standing, doubt, is_proxied) = (
            self.peer.standing.clone(),
            self.doubt(doubt),
            self.proxied.is_some(),
        );
        let later = async move {
            let outcome = reply.await;
            drop(held);
            match outcome {
                Err(error) if standing.is_ended_by(&error) => Err(Unanswered::Refused),
                Err(error) if doubt.hides(&error) => Err(Unanswered::Unknown),
                Ok(reply) if is_proxied && reply == SUPERSEDED => Err(Unanswered::Refused),
                outcome => Ok(failure::bytes(outcome, commands)),
            }
        };
        Owed::Later(commands, Box::pin(later))
    }
}
