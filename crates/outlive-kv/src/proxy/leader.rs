//! Finds the primary by asking every member, so that a takeover needs no manager.
//!
//! A member answers as soon as its role changes. The highest generation wins, because a former
//! primary may not know yet that it was replaced. A wrong choice costs only time: such a member can
//! neither commit nor confirm a read.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};

use super::Shared;
use super::dial::{Stream, dial};
use crate::link::Claim;
use crate::request::encode;

/// A member that does not answer for this long no longer counts as primary. It answers every
/// second.
const SILENCE: Duration = Duration::from_secs(3);
/// The pause after a failed attempt to reach a member.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Longest answer of a member.
const MAX_LINE_BYTES: u64 = 4 << 10;
/// Answers that wait to be compared. A member's task waits if there are more.
const QUEUED_ANSWERS: usize = 16;

/// The primary, or why there is none.
pub(super) type Finding = Result<Leader, Arc<str>>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Leader {
    pub generation: u64,
    pub address: Arc<str>,
}

/// The generation in which a member is primary, 0 if it is not, or why the proxy cannot use it.
type Answer = Result<u64, String>;

/// Keeps the proxy's finding up to date.
pub(super) async fn find(shared: Arc<Shared>) {
    let (mut members, mut tasks) = (shared.members.clone(), JoinSet::new());
    let (tell, mut told) = mpsc::channel(QUEUED_ANSWERS);
    let mut asked: BTreeMap<Arc<str>, (AbortHandle, Option<Answer>)> = BTreeMap::new();
    let mut last_leader = None;
    loop {
        let listed = members.borrow_and_update().clone();
        for address in listed.iter().map(|address| Arc::<str>::from(&address[..])) {
            let ask = || {
                (
                    tasks.spawn(ask(shared.clone(), address.clone(), tell.clone())),
                    None,
                )
            };
            asked.entry(address.clone()).or_insert_with(ask);
        }
        // A manager that has just started may list fewer members than there are.
        asked.retain(|address, (task, answer)| {
            let stays = listed.iter().any(|it| **it == **address) || matches!(answer, Some(Ok(_)));
            if !stays {
                task.abort();
            }
            stays
        });
        let finding = choose(asked.iter().map(|(address, (_, answer))| (address, answer)));
        if let Ok(leader) = &finding
            && last_leader.as_ref() != Some(leader)
        {
            tracing::info!(
                address = &*leader.address,
                generation = leader.generation,
                "clients go to the primary"
            );
            let is_change = last_leader.replace(leader.clone()).is_some();
            shared.primary_changes.fetch_add(is_change.into(), Relaxed);
        }
        // Clients need the reason only when they give up, so it does not wake them.
        shared.finding.send_if_modified(|known| {
            let before = std::mem::replace(known, finding);
            before.as_ref().ok() != known.as_ref().ok()
        });
        tokio::select! {
            Some((address, answer)) = told.recv() => {
                if let Some((_, known)) = asked.get_mut(&address).filter(|(_, known)| known.as_ref() != Some(&answer)) {
                    if let Err(why) = &answer {
                        tracing::warn!(address = &*address, "cannot use a member: {why}");
                    }
                    *known = Some(answer);
                }
            }
            Ok(()) = members.changed() => {}
            Some(_) = tasks.join_next() => {}
        }
    }
}

fn choose<'a>(answers: impl Iterator<Item = (&'a Arc<str>, &'a Option<Answer>)>) -> Finding {
    let (mut leader, mut reasons) = (None, Vec::new());
    for (address, answer) in answers {
        let address = address.clone();
        match answer {
            &Some(Ok(generation @ 1..)) => leader = leader.max(Some(Leader { generation, address })),
            Some(Ok(_)) => reasons.push(format!("{address} is not primary")),
            Some(Err(why)) => reasons.push(format!("{address}: {why}")),
            None => reasons.push(format!("{address} has not answered yet")),
        }
    }
    leader.ok_or_else(|| match reasons.is_empty() {
        true => "the pair has no member".into(),
        false => reasons.join("; ").into(),
    })
}

/// Asks one member for ever.
async fn ask(shared: Arc<Shared>, address: Arc<str>, tell: mpsc::Sender<(Arc<str>, Answer)>) {
    loop {
        let mut has_answered = false;
        let why = match dial(&address, &shared.options).await.map(BufReader::new) {
            Err(error) => error.to_string(),
            Ok(mut member) => {
                // No generation is this high, so the first answer comes at once.
                let mut known = i64::MAX.cast_unsigned();
                loop {
                    match timeout(SILENCE, generation(&mut member, known, &shared)).await {
                        Ok(Ok(generation)) => (known, has_answered) = (generation, true),
                        Ok(Err(why)) => break why,
                        Err(_) => break "it does not answer".into(),
                    }
                    drop(tell.send((address.clone(), Ok(known))).await);
                }
            }
        };
        // A member also closes its connections when the primary moves. The next attempt tells.
        if has_answered && why == CLOSED {
            continue;
        }
        drop(tell.send((address.clone(), Err(why))).await);
        sleep(RETRY_PAUSE).await;
    }
}

const CLOSED: &str =
    "it has closed the connection; if it has just been dialled, check that both sides agree on TLS";

async fn generation(member: &mut BufReader<Box<dyn Stream>>, known: u64, shared: &Shared) -> Answer {
    let (question, mut line) = (encode(&["OUTLIVE", "PRIMARY", &known.to_string()]), Vec::new());
    let asked = async {
        member.write_all(&question).await?;
        member.flush().await?;
        member.take(MAX_LINE_BYTES).read_until(b'\n', &mut line).await
    };
    if asked.await.is_err() || !line.ends_with(b"\r\n") {
        return Err(CLOSED.into());
    }
    let (line, options) = (String::from_utf8_lossy(line.trim_ascii_end()), &shared.options);
    match line.strip_prefix('+').and_then(Claim::parse) {
        Some(claim) if claim.pair != options.pair => Err(format!("it belongs to the pair {:?}", claim.pair)),
        Some(claim) if options.requires_password && !claim.has_password => Err(
            "it has no password, and the proxy listens beyond loopback: give the members --password-file, or the \
             proxy --insecure"
                .into(),
        ),
        Some(claim) => Ok(claim.generation),
        None => Err(format!("it answers {line:?}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_generation_leads_and_otherwise_each_member_is_explained() {
        let choose =
            |answers: [Option<Answer>; 2]| choose([Arc::from("a:1"), "b:2".into()].iter().zip(&answers));
        let leader = choose([Some(Ok(8)), Some(Ok(7))]).expect("a primary");
        assert_eq!((leader.generation, &*leader.address), (8, "a:1"));
        let why = choose([Some(Ok(0)), Some(Err("it does not answer".into()))]).expect_err("none");
        assert_eq!(&*why, "a:1 is not primary; b:2: it does not answer");
    }
}
