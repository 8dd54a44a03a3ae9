//! Grants of access: each call asks the manager for a region, and connects to its unit.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use outlive_proto::timing::UNUSED_GRANT_ENDS;
use outlive_proto::v1;

use super::Session;
use crate::control::{Answer, Backoff};
use crate::link::{self, Granted, Link};
use crate::status::RegionId;
use crate::transport::without_rdma;
use crate::{Error, Result};

impl Session {
    /// A session that raises `generation` whenever it is granted the next one. So a caller whose
    /// open fails after the grant can tell that generation from a successor's.
    pub(crate) fn counting_grants(&self, generation: &Arc<AtomicU64>) -> Self {
        Self {
            grants: Some(Arc::clone(generation)),
            ..self.clone()
        }
    }

    /// Returns the region's id and the granted generation.
    fn count_grant(&self, opened: &v1::Opened) -> Option<(Vec<u8>, u64)> {
        let region = opened.region.as_ref()?;
        if let Some(known) = &self.grants {
            let (before, now) = (region.generation.wrapping_sub(1), region.generation);
            // Fails if another process has had a generation in between.
            let _ = known.compare_exchange(before, now, Ordering::Relaxed, Ordering::Relaxed);
        }
        Some((region.id.clone(), region.generation))
    }

    /// Connects as the primary of a new generation.
    pub(crate) fn open_primary(
        &self,
        name: &str,
        take_over: bool,
        owner: &str,
        retry_for: Duration,
    ) -> Result<Granted> {
        let request = v1::OpenRegionRequest {
            name: name.to_owned(),
            role: v1::Role::Primary.into(),
            take_over,
            owner: label(owner),
            mirrors: true,
            scrubs: false,
            declaration: Some(self.declaration_of(owner)),
        };
        let mut granted: Option<(Vec<u8>, u64)> = None;
        link::connect(self.control.transport(), name, retry_for, |left| {
            // Once granted, the region belongs to this process, even if the unit did not accept the
            // connection. A second request to open it would be refused. So a retry asks for another
            // ticket of the same generation.
            if let Some((region_id, generation)) = &granted {
                return self.reconnect_grant(name, region_id, (*generation, owner), left);
            }
            let opened = self.open(name, left, request.clone())?;
            granted = self.count_grant(&opened);
            Ok(opened)
        })
    }

    /// Connects as a reader.
    pub(crate) fn open_reader(&self, name: &str, retry_for: Duration) -> Result<Granted> {
        link::connect(self.control.transport(), name, retry_for, |left| {
            self.reader_grant(name, left)
        })
    }

    /// Connects as a reader whose reads are to reach the units' devices.
    pub(crate) fn open_scrubber(&self, name: &str, retry_for: Duration) -> Result<Granted> {
        link::connect(&without_rdma(self.control.transport()), name, retry_for, |left| {
            self.scrubber_grant(name, left)
        })
    }

    /// The tickets of such a reader. They include a mirror that has gone back.
    pub(crate) fn scrubber_grant(&self, name: &str, retry_for: Duration) -> Result<v1::Opened> {
        self.open(
            name,
            retry_for,
            v1::OpenRegionRequest {
                scrubs: true,
                ..as_reader(name)
            },
        )
    }

    /// A reader's tickets.
    pub(crate) fn reader_grant(&self, name: &str, retry_for: Duration) -> Result<v1::Opened> {
        self.open(name, retry_for, as_reader(name))
    }

    /// Reconnects as a reader of the same region. A region that was deleted and created again under
    /// the same name is another region, and earlier readings do not apply to it.
    pub(crate) fn reconnect_reader(&self, name: &str, id: RegionId, retry_for: Duration) -> Result<Granted> {
        let granted = self.open_reader(name, retry_for)?;
        if granted.link.data.region == id {
            Ok(granted)
        } else {
            Err(Error::another_region(name, id))
        }
    }

    /// Reconnects as the primary of `generation` of the same region. A region that was deleted and
    /// created again under the same name is another region, even if it has the same generation. And
    /// a restored medium gives a generation again, so the region must still name this `owner`.
    pub(crate) fn reconnect_primary(
        &self,
        name: &str,
        id: RegionId,
        (generation, owner): (u64, &str),
        retry_for: Duration,
    ) -> Result<Granted> {
        let granted = link::connect(self.control.transport(), name, retry_for, |left| {
            self.reconnect_grant(name, &id.0, (generation, owner), left)
        });
        granted.map_err(|error| match error {
            // Generations only rise. So no other primary has taken over: the unit has gone back to
            // an older state.
            Error::Fenced {
                region,
                generation: found,
            } if (1..generation).contains(&found) => Error::Older {
                region,
                known: generation,
                found,
            },
            Error::NoSuchRegion { .. } => match self.describe(name) {
                // A successor has reshaped the region, which continues its generations.
                Ok(now) if now.id != id && now.generation > generation => Error::Fenced {
                    region: now.name,
                    generation: now.generation,
                },
                Ok(now) if now.id != id => Error::another_region(name, id),
                _ => error,
            },
            error => error,
        })
    }

    /// Takes the region over if its generation is still `expected`. The new generation is higher
    /// than `above`. Once the fence is confirmed, the `existing` connection gets write access, or a
    /// new one is made.
    pub(crate) fn take_over(
        &self,
        name: &str,
        id: RegionId,
        (expected, above): (u64, u64),
        owner: &str,
        retry_for: Duration,
        existing: &mut Option<Link>,
    ) -> Result<Granted> {
        let request = v1::TakeoverRegionRequest {
            name: name.to_owned(),
            expected_generation: expected,
            declaration: Some(self.declaration_of(owner)),
            above,
            owner: label(owner),
            region_id: id.0.to_vec(),
            mirrors: true,
        };
        let mut granted: Option<(Vec<u8>, u64)> = None;
        link::connect_over(existing, self.control.transport(), name, retry_for, |left| {
            // The takeover is done only once. A retry asks for another ticket of the same
            // generation.
            if let Some((region_id, generation)) = &granted {
                return self.reconnect_grant(name, region_id, (*generation, owner), left);
            }
            let request = request.clone();
            let answer = self.control.call(name, left, |mut client| async move {
                client.takeover_region(request).await
            });
            let opened = answer.result?;
            granted = self.count_grant(&opened);
            Ok(opened)
        })
    }

    /// Gives up ownership. Retries for `retry_for`.
    pub(crate) fn close_region(
        &self,
        name: &str,
        id: RegionId,
        generation: u64,
        retry_for: Duration,
    ) -> Result<()> {
        let request = v1::CloseRegionRequest {
            name: name.to_owned(),
            generation,
            region_id: id.0.to_vec(),
        };
        let answer = self.control.call(name, retry_for, |mut client| async move {
            client.close_region(request).await
        });
        match answer {
            // The attempt that broke off has closed the region.
            Answer {
                result: Err(Error::Fenced { .. }),
                ambiguous: true,
            } => Ok(()),
            answer => answer.result.map(|_| ()),
        }
    }

    /// Connects to the catalog, read-only.
    pub(crate) fn open_catalog(&self) -> Result<Granted> {
        link::connect(
            &without_rdma(self.control.transport()),
            "the catalog",
            self.options.retry_for,
            |left| {
                let answer = self.control.call("the catalog", left, |mut client| async move {
                    client.open_catalog(v1::OpenCatalogRequest {}).await
                });
                answer.result
            },
        )
    }

    fn reconnect_grant(
        &self,
        name: &str,
        region_id: &[u8],
        (generation, owner): (u64, &str),
        retry_for: Duration,
    ) -> Result<v1::Opened> {
        let request = v1::ReconnectRegionRequest {
            name: name.to_owned(),
            role: v1::Role::Primary.into(),
            generation,
            region_id: region_id.to_vec(),
            mirrors: true,
            owner: label(owner),
        };
        let answer = self.control.call(name, retry_for, |mut client| async move {
            client.reconnect_region(request).await
        });
        answer.result
    }

    pub(super) fn open(
        &self,
        name: &str,
        retry_for: Duration,
        request: v1::OpenRegionRequest,
    ) -> Result<v1::Opened> {
        let (began, mut waiting, mut may_be_granted) = (Instant::now(), None, false);
        loop {
            let sent = request.clone();
            let answer = self.control.call(name, retry_for, |mut client| async move {
                client.open_region(sent).await
            });
            may_be_granted |= answer.ambiguous;
            // An attempt that broke off may have made this process the owner. The manager gives up
            // on that owner soon, because it never connects. The wait for that has a bound of its
            // own, since the search for another manager may have used `retry_for` up.
            let is_own = matches!(&answer.result, Err(Error::Owned { owner, .. }) if *owner == request.owner);
            if !is_own || !may_be_granted {
                return answer.result;
            }
            let patience = retry_for.saturating_sub(began.elapsed()).max(UNUSED_GRANT_ENDS);
            match waiting.get_or_insert_with(|| Backoff::new(patience)).next() {
                Some(pause) => std::thread::sleep(pause),
                None => return answer.result,
            }
        }
    }
}

/// An empty label would mean that the region is closed.
pub(crate) fn label(owner: &str) -> String {
    if owner.is_empty() {
        format!("process {}", std::process::id())
    } else {
        owner.to_owned()
    }
}

fn as_reader(name: &str) -> v1::OpenRegionRequest {
    v1::OpenRegionRequest {
        name: name.to_owned(),
        role: v1::Role::Backup.into(),
        mirrors: true,
        ..v1::OpenRegionRequest::default()
    }
}
