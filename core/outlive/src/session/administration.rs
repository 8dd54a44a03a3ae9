//! The calls of administrators: units and the mirrors on them, promotions, the end of an upgrade,
//! and links to the console.

use std::time::Duration;

use outlive_proto::v1::ConsoleLinkRequest;
use outlive_proto::v1::units_client::UnitsClient;
use outlive_proto::{FromStatus, formats, v1};
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use super::{Session, label};
use crate::control::UNIT_OF_MANAGER;
use crate::layers::Declaration;
use crate::link::LinkError;
use crate::status::{RegionId, RegionView};
use crate::{Error, Level, RegionSpec, Result, mirror};

/// A unit to add to the manager's units.
///
/// ```
/// use outlive::UnitSpec;
/// let unit = UnitSpec::new("b.example:7782").zone("rack-2");
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnitSpec {
    /// `host:port` of the unit's listener for managers.
    pub address: String,
    /// Where the unit runs. Copies of a region lie on different hosts. Empty: the host of
    /// `address`.
    pub host: String,
    /// It holds no copies, and only votes about which copies are in sync.
    pub witness: bool,
    /// Its zone, or the empty name for none. `None` leaves the zone as it is.
    pub zone: Option<String>,
}

impl UnitSpec {
    /// A unit that may hold regions.
    pub fn new(address: impl Into<String>) -> Self {
        Self {
            address: address.into(),
            host: String::new(),
            witness: false,
            zone: None,
        }
    }

    /// Says where the unit runs, if not at the host of its address.
    #[must_use]
    pub fn host(mut self, host: impl Into<String>) -> Self {
        self.host = host.into();
        self
    }

    /// Names the group of hosts that can fail together with the unit's own.
    #[must_use]
    pub fn zone(mut self, zone: impl Into<String>) -> Self {
        self.zone = Some(zone.into());
        self
    }

    /// Places no mirrors on the unit. It only votes, for which a small medium will do.
    #[must_use]
    pub fn witness(mut self) -> Self {
        self.witness = true;
        self
    }
}

/// How long to try to give the region up afterwards.
const CLOSING: Duration = Duration::from_secs(5);

/// The result of [`Session::promote`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Promotion {
    /// The generation that the region has now.
    pub generation: u64,
    /// Whether committed sets are lost: all after the last one that the region has now. `false` if
    /// a unit that has everything could be reached after all.
    pub loses: bool,
}

impl Session {
    /// The ids of the units that hold a region, or vote on its mirrors. This needs only the right
    /// to read the region.
    ///
    /// # Errors
    /// [`Error::NoSuchRegion`], [`Error::NoAccess`], [`Error::Unreachable`].
    pub fn units_of(&self, name: &str) -> Result<Vec<Vec<u8>>> {
        let opened = self.reader_grant(name, self.options.retry_for)?;
        let members = opened.region.map(|region| region.members).unwrap_or_default();
        Ok(match members.is_empty() {
            true => vec![opened.unit],
            false => members.into_iter().map(|member| member.unit).collect(),
        })
    }

    /// Adds a unit, which may then hold regions. Returns its identity.
    ///
    /// # Errors
    /// [`Error::Unreachable`] names the unit's address if the manager cannot reach the unit, or if
    /// one of them does not trust the other; [`Error::NoAccess`], [`Error::Invalid`].
    pub fn add_unit(&self, unit: &UnitSpec) -> Result<Vec<u8>> {
        let request = v1::AddUnitRequest {
            address: unit.address.clone(),
            host: unit.host.clone(),
            witness: unit.witness,
            zone: unit.zone.clone(),
        };
        let added = self.call_units(|mut client| async move { client.add_unit(request).await });
        added.map(|member| member.id).map_err(|error| match error {
            Error::Unreachable {
                what: UNIT_OF_MANAGER,
                tried,
                reason,
                ..
            } => Error::Unreachable {
                what: "the unit",
                address: unit.address.clone(),
                tried,
                reason,
            },
            error => error,
        })
    }

    /// Moves the regions of a unit to other units, while they are in use, and places no others
    /// there. Returns the names of the regions that are being moved. Their owners carry that out;
    /// afterwards the unit can be [removed](Self::remove_unit).
    ///
    /// # Errors
    /// [`Error::NoSpace`] if no other unit has room; [`Error::NoAccess`], [`Error::Invalid`].
    pub fn drain_unit(&self, id: &[u8]) -> Result<Vec<String>> {
        let request = v1::DrainUnitRequest { unit: id.to_vec() };
        let drained = self.call_units(|mut client| async move { client.drain_unit(request).await });
        drained.map(|answer| answer.regions)
    }

    /// Forgets a unit that holds no regions.
    ///
    /// # Errors
    /// [`Error::NoAccess`]; [`Error::Invalid`] if it still holds regions.
    pub fn remove_unit(&self, id: &[u8]) -> Result<()> {
        self.remove(id, false)
    }

    /// Forgets a unit that is lost permanently. The regions that had their only copy there are lost
    /// with it.
    ///
    /// # Errors
    /// [`Error::NoAccess`]; [`Error::Invalid`] if the unit can be reached and holds regions, or if
    /// mirrored regions need it until it is [drained](Self::drain_unit).
    pub fn give_up_unit(&self, id: &[u8]) -> Result<()> {
        self.remove(id, true)
    }

    /// Like [`remove_unit`](Self::remove_unit), or with `accept_loss` like
    /// [`give_up_unit`](Self::give_up_unit), for a caller that waits for a drain. Returns false
    /// while the unit still has mirrors, or regions that are being created.
    ///
    /// # Errors
    /// The other errors of those calls.
    pub fn try_remove_unit(&self, id: &[u8], accept_loss: bool) -> Result<bool> {
        Ok(self.remove_unless_used(id, accept_loss)?.is_none())
    }

    fn remove(&self, id: &[u8], accept_loss: bool) -> Result<()> {
        let obstacle = self.remove_unless_used(id, accept_loss)?;
        obstacle.map_or(Ok(()), |reason| Err(crate::Error::Invalid { reason }))
    }

    /// Returns why the unit is still in use, if it is.
    fn remove_unless_used(&self, id: &[u8], accept_loss: bool) -> Result<Option<String>> {
        let request = v1::RemoveUnitRequest {
            unit: id.to_vec(),
            accept_loss,
        };
        self.call_units(|mut client| async move {
            let Err(status) = client.remove_unit(request).await else {
                return Ok(Response::new(None));
            };
            match status.control_error() {
                Some(why) if why.code == v1::ErrorCode::UnitInUse => Ok(Response::new(Some(why.message))),
                _ => Err(status),
            }
        })
    }

    /// Gives a checkpoint region two or three full `copies`, on different hosts. The region may be
    /// in use. Returns when that is decided: the region's owner resyncs the new mirror. For a
    /// region with one copy, 1 records that this is
    /// [intended](crate::status::SingleCopy::is_intended). 0 gives it the mirrors and, once they
    /// are filled, the minimum of a new region.
    ///
    /// # Errors
    /// [`Error::NoSuchRegion`]; [`Error::NoSpace`] if there are too few units or hosts;
    /// [`Error::NoAccess`]; [`Error::Invalid`], also for 1 if the region is mirrored.
    pub fn mirror(&self, name: &str, copies: u32) -> Result<RegionView> {
        self.mirror_with(name, copies, 0)
    }

    /// Like [`mirror`](Self::mirror), and sets [`RegionView::min_copies`]. 0 keeps that if `copies`
    /// stays, and otherwise is the default of a new region. An owner obeys it within 10 s.
    ///
    /// # Errors
    /// Also [`Error::Invalid`] for a minimum above 1 while a region with one copy is in use.
    pub fn mirror_with(&self, name: &str, copies: u32, min_copies: u32) -> Result<RegionView> {
        let mut request = v1::MirrorRegionRequest {
            name: name.to_owned(),
            copies,
            min_copies,
            distances: Vec::new(),
        };
        let meter = self.distance_meter();
        let mut mirrors = self.control.mirrors.clone();
        let answer = self.call(name, |_| async move {
            request.distances = meter.measure().await?;
            mirrors.mirror_region(request).await
        });
        answer.result.map(RegionView::from)
    }

    /// Moves a region's mirror or witness between the units with these ids. The region may be in
    /// use, and keeps its copies throughout. A mirror and the witness can change places.
    ///
    /// Without `to`, the manager chooses the unit. Without `from`, it moves a member out of the
    /// zone that holds most, if there is one. Returns when the move is recorded, and
    /// [`RegionView::moving`] shows it until it has ended.
    ///
    /// # Errors
    /// [`Error::Invalid`], also while another member moves; [`Error::NoSpace`];
    /// [`Error::Unreachable`] unless all units of the move answer; [`Error::NoAccess`].
    pub fn move_member(&self, name: &str, from: Option<&[u8]>, to: Option<&[u8]>) -> Result<RegionView> {
        let [from, to] = [from, to].map(|id| id.unwrap_or_default().to_vec());
        self.call_move(v1::MoveMemberRequest {
            name: name.to_owned(),
            from,
            to,
            cancel: false,
        })
    }

    /// Ends a region's [move](Self::move_member). The member stays where it was, unless it has
    /// already left.
    ///
    /// # Errors
    /// [`Error::NoSuchRegion`], [`Error::NoAccess`], [`Error::Invalid`].
    pub fn cancel_move(&self, name: &str) -> Result<RegionView> {
        self.call_move(v1::MoveMemberRequest {
            name: name.to_owned(),
            cancel: true,
            ..Default::default()
        })
    }

    fn call_move(&self, request: v1::MoveMemberRequest) -> Result<RegionView> {
        let (name, mut mirrors) = (request.name.clone(), self.control.mirrors.clone());
        let answer = self.call(&name, |_| async move { mirrors.move_member(request).await });
        answer.result.map(RegionView::from)
    }

    /// A warning for people, if a region of this name exists and has another number of copies than
    /// `spec` asks for. For programs that create their region only if there is none. `None` also if
    /// the manager does not answer.
    pub fn other_copies(&self, name: &str, spec: &RegionSpec) -> Option<String> {
        if (spec.copies, spec.min_copies) == (0, 0) {
            return None;
        }
        let region = self.describe(name).ok()?;
        let has = (region.copies, region.min_copies);
        let or = |asked, present| if asked == 0 { present } else { asked };
        let copies = or(spec.copies, region.copies.max(spec.min_copies));
        let min_copies = or(spec.min_copies, region.min_copies);
        let remedy = match (copies, spec.min_copies) {
            (1, _) => "a mirrored region cannot go back to one".to_owned(),
            (_, 0) => format!("`outlive region mirror {name} --copies {copies}` changes that"),
            _ => format!(
                "`outlive region mirror {name} --copies {copies} --min-copies {min_copies}` changes that"
            ),
        };
        let has_text = match has {
            (1, _) => "1 copy".to_owned(),
            (copies, least) => format!("{copies} copies, of which a commit needs {least}"),
        };
        (has != (copies, min_copies)).then(|| {
            format!(
                "region {name} exists and keeps its {has_text}, which is not what was asked for: {remedy}"
            )
        })
    }

    pub(super) fn call_units<T, F, Fut>(&self, call: F) -> Result<T>
    where
        T: Send + 'static,
        F: FnOnce(UnitsClient<Channel>) -> Fut + Clone + Send + 'static,
        Fut: Future<Output = std::result::Result<Response<T>, Status>> + Send,
    {
        let units = self.control.units.clone();
        self.call("", move |_| call(units)).result
    }

    /// Continues a mirrored region from the mirror on `unit`, which lacks committed sets, because
    /// the units that have them are gone permanently. The missing sets are lost, also if such a
    /// unit comes back. If one can be reached, nothing is lost, and `unit` is resynced. A majority
    /// of the members must be reachable.
    ///
    /// # Errors
    /// [`Error::Owned`] while the region has a live owner; [`Error::Unreachable`] with too few
    /// members; [`Error::Invalid`] for a region with one copy.
    pub fn promote(&self, name: &str, unit: &[u8]) -> Result<Promotion> {
        let invalid = |reason: &str| Error::Invalid {
            reason: reason.to_owned(),
        };
        let unit = unit.try_into().map_err(|_| invalid("a unit's id has 16 bytes"))?;
        let request = v1::OpenRegionRequest {
            name: name.to_owned(),
            role: v1::Role::Primary.into(),
            take_over: false,
            owner: label(""),
            mirrors: true,
            scrubs: false,
            declaration: Some(Declaration::maintenance().to_proto(false)),
        };
        let opened = self.open(name, self.options.retry_for, request)?;
        if opened.members.is_empty() {
            return Err(invalid(
                "the region has one copy, so there is no other to go on from",
            ));
        }
        let generation = opened.generation;
        let id = opened
            .region
            .as_ref()
            .and_then(|region| region.id.as_slice().try_into().ok());
        let id = RegionId(id.unwrap_or_default());
        let promoted = mirror::connect_accepting_loss(self.control.transport(), opened, unit);
        let promoted = promoted.and_then(|(mut granted, loses)| {
            let level = match granted.link.persist {
                Some(_) => Level::Persistent,
                None => Level::Placed,
            };
            granted.link.own(level, false)?;
            Ok(loses)
        });
        // The next owner need not take the region over.
        let closed = self.close_region(name, id, generation, CLOSING);
        let loses = promoted.map_err(|error| self.unreachable(error, name))?;
        closed?;
        Ok(Promotion { generation, loses })
    }

    fn unreachable(&self, error: LinkError, name: &str) -> Error {
        match error {
            LinkError::Refused(refusal) => Error::from_refusal(&refusal, name),
            LinkError::Lost(error) => Error::Unreachable {
                what: "the region",
                address: name.to_owned(),
                tried: Duration::ZERO,
                reason: crate::link::describe(&error),
            },
        }
    }

    /// The site's format level, which says which formats may be written. It only rises.
    ///
    /// Each release adds a level. An upgraded site keeps its level until
    /// [`finish_upgrade`](Self::finish_upgrade), so that its hosts can go back.
    ///
    /// # Errors
    /// [`Error::Unreachable`]; [`Error::Invalid`]
    /// if the site keeps to a release before the previous one.
    pub fn format_level(&self) -> Result<u32> {
        let answer = self
            .call_units(|mut client| async move { client.format_level(v1::FormatLevelRequest {}).await })?;
        formats::refuse_older(answer.format_level, "the site").map_err(|why| Error::from_control(why, ""))?;
        Ok(answer.format_level)
    }

    /// Raises the format level to the highest that the active manager supports, and returns it.
    /// Hosts cannot go back to an earlier release afterwards. For administrators.
    ///
    /// # Errors
    /// [`Error::Invalid`] names the units, managers and members whose build
    /// is older or unknown; [`Error::NoAccess`].
    pub fn finish_upgrade(&self) -> Result<u32> {
        let answer =
            self.call_units(
                |mut client| async move { client.finish_upgrade(v1::FinishUpgradeRequest {}).await },
            )?;
        Ok(answer.format_level)
    }

    /// A link that opens the manager's console as this session's identity; `None` if the manager
    /// has no console. If the console needs a login, the link is a secret that works once, within
    /// the returned time.
    ///
    /// # Errors
    /// [`Error::Unreachable`](crate::Error::Unreachable);
    /// [`Error::NoAccess`](crate::Error::NoAccess) for an identity that was revoked.
    pub fn console_link(&self) -> Result<Option<(String, Option<Duration>)>> {
        let mut client = self.control().console.clone();
        let answer = self.control().call("", self.options().retry_for, |_| async move {
            match client.console_link(ConsoleLinkRequest {}).await {
                Err(status) if status.code() == Code::Unimplemented => Ok(Response::new(None)),
                answer => answer.map(|link| link.map(Some)),
            }
        });
        Ok(answer
            .result?
            .map(|link| (link.url, link.valid_ms.map(Duration::from_millis))))
    }
}
