//! Encoding of catalog records, and the versions and fields that snapshots share with them.

pub(super) mod snapshot;

use super::{
    AccessList, AccessRight, BackupPlace, CertificateSpan, CopyRule, Directory, Extent, Followers,
    IdentityEntry, MAX_EXTENTS, MAX_NAME_BYTES, MAX_OWNER_BYTES, MAX_SERIAL_BYTES, MAX_SERIALS, Members,
    Purpose, Record,
};
use crate::codec::{DecodeError, Decoder, Encoder};
use crate::metadata::{MAX_ACCESS_ENTRIES, MAX_IDENTITY_BYTES};
use crate::{RegionId, RegionKind};

/// The first version of both encodings, of updates and of snapshots, that a release has written.
const OLDEST_VERSION: u16 = 2;
/// The version that is written. It belongs to format level 4.
const VERSION: u16 = 15;
const EXTENT_BYTES: usize = 16;
/// Length of the shortest record in bytes: its tag and one number.
const LEAST_RECORD: usize = 5;
const ADMINISTRATOR: u8 = 1;
const REVOKED: u8 = 2;
const HAS_SPANS: u8 = 4;

impl Record {
    /// Encodes the payload of one update: records that take effect together.
    pub fn encode_all(records: &[Self]) -> Vec<u8> {
        let mut encoder = Encoder::new();
        encoder.u16(VERSION).count(records.len());
        records.iter().for_each(|record| record.encode(&mut encoder));
        encoder.finish()
    }

    /// Decodes the payload of one update.
    ///
    /// # Errors
    /// The first fault in the payload.
    pub fn decode_all(payload: &[u8]) -> Result<Vec<Self>, DecodeError> {
        let (_, mut decoder) = versioned(payload)?;
        let count = decoder.count(LEAST_RECORD, "records")?;
        let records = (0..count)
            .map(|_| Self::decode(&mut decoder))
            .collect::<Result<_, _>>()?;
        decoder.end()?;
        Ok(records)
    }

    fn encode(&self, to: &mut Encoder) {
        match self {
            Self::ManagerGeneration { generation } => {
                to.u8(1).u64(*generation);
            }
            Self::RegionCreated {
                region,
                name,
                kind,
                size,
                slots,
                max_snapshot,
                extents,
                created_ms,
                access,
            } => {
                to.u8(2)
                    .bytes(&region.0)
                    .text(name)
                    .u8(kind.code())
                    .u64(*size)
                    .u32(*slots)
                    .u64(*max_snapshot);
                encode_extents(to, extents);
                to.u64(*created_ms);
                encode_access(to, access);
            }
            Self::Opened {
                region,
                generation,
                owner,
                identity,
            } => {
                to.u8(3)
                    .bytes(&region.0)
                    .u64(*generation)
                    .text(owner)
                    .text(identity);
            }
            Self::Closed { region, generation } => {
                to.u8(4).bytes(&region.0).u64(*generation);
            }
            Self::Resized {
                region,
                size,
                extents,
            } => {
                to.u8(5).bytes(&region.0).u64(*size);
                encode_extents(to, extents);
            }
            Self::Deleted { region } => {
                to.u8(6).bytes(&region.0);
            }
            Self::IdentitySet { identity } => {
                to.u8(7);
                encode_identity(to, identity);
            }
            Self::AccessChanged {
                region,
                identity,
                right,
                allowed,
            } => {
                to.u8(8)
                    .bytes(&region.0)
                    .text(identity)
                    .u8(match right {
                        AccessRight::Reader => 1,
                        AccessRight::Owner => 2,
                    })
                    .u8(u8::from(*allowed));
            }
            Self::Renamed { region, name } => {
                to.u8(9).bytes(&region.0).text(name);
            }
            Self::MembersSet { region, members } => {
                to.u8(10).bytes(&region.0);
                members.encode(to);
            }
            Self::DirectorySet { directory } => {
                to.u8(11);
                directory.encode(to);
            }
            Self::NameListed { unit, name, listed } => {
                to.u8(13).bytes(unit).text(name).u8(u8::from(*listed));
            }
            Self::NamesComplete { revision } => {
                to.u8(14).u64(*revision);
            }
            Self::FormatRaised { level } => {
                to.u8(18).u32(*level);
            }
            Self::PurposeSet { region, purpose } => {
                to.u8(19).bytes(&region.0);
                purpose.encode(to);
            }
            Self::DeletionListed { region, deleted_ms } => {
                to.u8(20).bytes(&region.0).u64(*deleted_ms);
            }
            Self::CopiesSet { region, rule } => {
                to.u8(12).bytes(&region.0);
                rule.encode(to);
            }
            Self::DamageSet { region, damaged } => {
                to.u8(15).bytes(&region.0).u8(u8::from(*damaged));
            }
            Self::FollowerSet {
                region,
                target,
                follows,
            } => {
                to.u8(16).bytes(&region.0).text(target).u8(u8::from(*follows));
            }
            Self::FollowerListed { name, place, follows } => {
                to.u8(17)
                    .text(name)
                    .text(&place.target)
                    .text(&place.host)
                    .u8(u8::from(*follows));
            }
        }
    }

    fn decode(from: &mut Decoder<'_>) -> Result<Self, DecodeError> {
        Ok(match from.u8("record")? {
            1 => Self::ManagerGeneration {
                generation: from.u64("generation")?,
            },
            2 => Self::RegionCreated {
                region: region(from)?,
                name: from.text(MAX_NAME_BYTES, "name")?,
                kind: kind(from)?,
                size: from.u64("size")?,
                slots: from.u32("slots")?,
                max_snapshot: from.u64("largest snapshot")?,
                extents: extents(from)?,
                created_ms: from.u64("time of creation")?,
                access: access(from)?,
            },
            3 => Self::Opened {
                region: region(from)?,
                generation: from.u64("generation")?,
                owner: from.text(MAX_OWNER_BYTES, "owner")?,
                identity: from.text(MAX_IDENTITY_BYTES, "owner's identity")?,
            },
            4 => Self::Closed {
                region: region(from)?,
                generation: from.u64("generation")?,
            },
            5 => Self::Resized {
                region: region(from)?,
                size: from.u64("size")?,
                extents: extents(from)?,
            },
            6 => Self::Deleted {
                region: region(from)?,
            },
            7 => Self::IdentitySet {
                identity: identity(from)?,
            },
            8 => Self::AccessChanged {
                region: region(from)?,
                identity: from.text(MAX_IDENTITY_BYTES, "identity")?,
                right: match from.u8("right")? {
                    1 => AccessRight::Reader,
                    2 => AccessRight::Owner,
                    _ => return Err(DecodeError::Invalid("right")),
                },
                allowed: flag(from, "allowed")?,
            },
            9 => Self::Renamed {
                region: region(from)?,
                name: from.text(MAX_NAME_BYTES, "name")?,
            },
            10 => Self::MembersSet {
                region: region(from)?,
                members: Members::decode(from)?,
            },
            11 => Self::DirectorySet {
                directory: Directory::decode(from)?,
            },
            12 => Self::CopiesSet {
                region: region(from)?,
                rule: CopyRule::decode(from)?,
            },
            13 => Self::NameListed {
                unit: from.array("unit")?,
                name: from.text(MAX_NAME_BYTES, "name")?,
                listed: flag(from, "listed")?,
            },
            14 => Self::NamesComplete {
                revision: from.u64("revision")?,
            },
            15 => Self::DamageSet {
                region: region(from)?,
                damaged: flag(from, "damaged")?,
            },
            16 => Self::FollowerSet {
                region: region(from)?,
                target: target(from)?,
                follows: flag(from, "follows")?,
            },
            17 => Self::FollowerListed {
                name: from.text(MAX_NAME_BYTES, "name")?,
                place: place(from)?,
                follows: flag(from, "follows")?,
            },
            18 => Self::FormatRaised {
                level: from.u32("format level")?,
            },
            19 => Self::PurposeSet {
                region: region(from)?,
                purpose: Purpose::decode(from)?,
            },
            20 => deletion(from)?,
            _ => return Err(DecodeError::Invalid("record")),
        })
    }
}

/// The payload's version, if this build knows it, and what follows it.
fn versioned(payload: &[u8]) -> Result<(u16, Decoder<'_>), DecodeError> {
    let mut decoder = Decoder::new(payload);
    let version = decoder.u16("version")?;
    if !(OLDEST_VERSION..=VERSION).contains(&version) {
        return Err(DecodeError::Version(version));
    }
    Ok((version, decoder))
}

fn region(from: &mut Decoder<'_>) -> Result<RegionId, DecodeError> {
    from.array("region").map(RegionId)
}

fn deletion(from: &mut Decoder<'_>) -> Result<Record, DecodeError> {
    Ok(Record::DeletionListed {
        region: region(from)?,
        deleted_ms: from.u64("time of deletion")?,
    })
}

fn target(from: &mut Decoder<'_>) -> Result<String, DecodeError> {
    from.text(Followers::MAX_TARGET_BYTES, "a backup's target")
}

fn place(from: &mut Decoder<'_>) -> Result<BackupPlace, DecodeError> {
    Ok(BackupPlace {
        target: target(from)?,
        host: from.text(Followers::MAX_TARGET_BYTES, "a backup's host")?,
    })
}

fn flag(from: &mut Decoder<'_>, what: &'static str) -> Result<bool, DecodeError> {
    match from.u8(what)? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(DecodeError::Invalid(what)),
    }
}

fn kind(from: &mut Decoder<'_>) -> Result<RegionKind, DecodeError> {
    RegionKind::from_code(from.u8("kind")?).ok_or(DecodeError::Invalid("kind"))
}

fn encode_extents(to: &mut Encoder, extents: &[Extent]) {
    to.count(extents.len());
    for extent in extents {
        to.u64(extent.start).u64(extent.len);
    }
}

fn extents(from: &mut Decoder<'_>) -> Result<Vec<Extent>, DecodeError> {
    let count = from.count(EXTENT_BYTES, "extents")?;
    if count > MAX_EXTENTS {
        return Err(DecodeError::Invalid("extents"));
    }
    (0..count)
        .map(|_| {
            Ok(Extent {
                start: from.u64("extent")?,
                len: from.u64("extent")?,
            })
        })
        .collect()
}

fn encode_access(to: &mut Encoder, access: &AccessList) {
    to.count(access.owners().len());
    access.owners().for_each(|identity| {
        to.text(identity);
    });
    to.count(access.readers().len());
    access.readers().for_each(|identity| {
        to.text(identity);
    });
}

fn access(from: &mut Decoder<'_>) -> Result<AccessList, DecodeError> {
    let owners = names(from)?;
    let readers = names(from)?;
    AccessList::new(owners, readers).map_err(|_| DecodeError::Invalid("access list"))
}

fn names(from: &mut Decoder<'_>) -> Result<Vec<String>, DecodeError> {
    let count = from.count(2, "access list")?;
    if count > MAX_ACCESS_ENTRIES {
        return Err(DecodeError::Invalid("access list"));
    }
    (0..count)
        .map(|_| from.text(MAX_IDENTITY_BYTES, "identity"))
        .collect()
}

fn encode_identity(to: &mut Encoder, identity: &IdentityEntry) {
    let roles = if identity.administrator { ADMINISTRATOR } else { 0 };
    let state = if identity.revoked { REVOKED } else { 0 };
    let spans = if identity.spans.is_empty() { 0 } else { HAS_SPANS };
    let short = |len: usize| u8::try_from(len).expect("bounded where it was made");
    to.text(&identity.name)
        .u8(roles | state | spans)
        .u8(short(identity.serials.len()));
    for serial in &identity.serials {
        to.u8(short(serial.len())).bytes(serial);
    }
    to.u64(identity.issued_ms).u64(identity.expires_ms);
    if spans != 0 {
        to.u8(short(identity.spans.len()));
    }
    for span in &identity.spans {
        to.u8(short(span.serial.len()))
            .bytes(&span.serial)
            .u64(span.from_ms)
            .u64(span.until_ms);
    }
}

fn identity(from: &mut Decoder<'_>) -> Result<IdentityEntry, DecodeError> {
    let name = from.text(MAX_IDENTITY_BYTES, "identity")?;
    let flags = from.u8("roles")?;
    if flags & !(ADMINISTRATOR | REVOKED | HAS_SPANS) != 0 {
        return Err(DecodeError::Invalid("roles"));
    }
    let serials = certificates(from, 0, serial)?;
    Ok(IdentityEntry {
        name,
        administrator: flags & ADMINISTRATOR != 0,
        revoked: flags & REVOKED != 0,
        serials,
        issued_ms: from.u64("time of issue")?,
        expires_ms: from.u64("time of expiry")?,
        spans: match flags & HAS_SPANS {
            0 => Vec::new(),
            _ => certificates(from, 1, span)?,
        },
    })
}

/// A list with one item for each of at `least` so many certificates.
fn certificates<T>(
    from: &mut Decoder<'_>,
    least: usize,
    item: fn(&mut Decoder<'_>) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    let count = usize::from(from.u8("serials")?);
    if !(least..=MAX_SERIALS).contains(&count) {
        return Err(DecodeError::Invalid("serials"));
    }
    (0..count).map(|_| item(from)).collect()
}

fn serial(from: &mut Decoder<'_>) -> Result<Vec<u8>, DecodeError> {
    let len = usize::from(from.u8("serial")?);
    if len > MAX_SERIAL_BYTES {
        return Err(DecodeError::Invalid("serial"));
    }
    from.bytes(len, "serial").map(<[u8]>::to_vec)
}

fn span(from: &mut Decoder<'_>) -> Result<CertificateSpan, DecodeError> {
    Ok(CertificateSpan {
        serial: serial(from)?,
        from_ms: from.u64("start of validity")?,
        until_ms: from.u64("time of expiry")?,
    })
}
